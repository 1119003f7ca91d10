//! How to make the commands of event queues from random values.

use gfs_state::lookup::events;
use gfs_state::schema::events::EventPosition;
use gfs_state::{Command, Entry};

use super::pick::Pick;

/// Usually opens a queue or works on one that exists. The limit of their size is often reached.
pub(super) fn queue_command(pick: &mut Pick<'_, '_>) -> Command {
    let queues = events::queues(pick.view).unwrap_or_default();
    let Some(queue) = pick.usually_one_of(queues).filter(|_| pick.coin()) else {
        let (directory, webhook) = (pick.id_of_entry_that(Entry::is_directory), pick.text());
        let webhook = if pick.coin() { String::new() } else { webhook };
        return Command::OpenQueue {
            directory,
            webhook,
            opened_by: pick.number(2),
            bytes_max: pick.length(1600),
        };
    };
    let (directory, webhook) = (queue.directory, queue.webhook);
    match pick.dice.below(4) {
        0 => Command::CloseQueue { directory, webhook },
        1 => Command::TrimEvents {},
        _ => {
            let any = EventPosition { number: pick.number(3), change: queue.end.change };
            let sent = if pick.coin() { queue.end } else { any };
            let error = pick.coin().then(|| pick.text());
            Command::NoteDelivery {
                directory,
                webhook,
                sender: pick.number(2),
                sent,
                error,
                made_up_for: pick.number(2),
            }
        }
    }
}
