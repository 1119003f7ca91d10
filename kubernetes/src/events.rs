//! Tells operators through Events what was done, and what is waited for.
//!
//! Each object has one Event for a reason. Callers repeat themselves in every tick, and few of the repetitions are sent.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Event, EventSource, ObjectReference};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::api::{ObjectMeta, Patch, PatchParams};
use kube::{Api, Client};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::error::Error;

/// Kubernetes drops an Event after an hour. One that still holds is sent again, and shows a recent time.
const REPEAT_AFTER: Duration = Duration::from_secs(300);
/// A text with a number in it may change in every tick.
const CHANGE_AFTER: Duration = Duration::from_secs(10);
/// Beyond this many Events, the one that was sent longest ago is forgotten.
const REMEMBERED_MAX: usize = 4096;
/// Kubernetes allows 1,024 bytes.
const TEXT_BYTES_MAX: usize = 1000;
/// Leaves room for the hash in a name of 253 characters.
const NAME_CHARACTERS_MAX: usize = 200;
const COMPONENT: &str = "gfs-kube";

#[derive(Clone)]
pub(crate) struct Events {
    client: Client,
    reporter: String,
    history: Arc<Mutex<History>>,
}

impl Events {
    /// `reporter` is the name of this pod.
    pub(crate) fn new(client: Client, reporter: &str) -> Self {
        Self { client, reporter: reporter.to_owned(), history: Arc::default() }
    }

    pub(crate) async fn normal(&self, object: &ObjectReference, reason: &str, text: impl AsRef<str>) {
        Box::pin(self.send("Normal", object, reason, text.as_ref().to_owned())).await;
    }

    pub(crate) async fn warning(&self, object: &ObjectReference, reason: &str, text: impl AsRef<str>) {
        Box::pin(self.send("Warning", object, reason, text.as_ref().to_owned())).await;
    }

    async fn send(&self, kind: &str, object: &ObjectReference, reason: &str, mut text: String) {
        text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
        let name = name_of_event(object, reason);
        let Some(sent) = self.history.lock().note_if_due(&name, &text, Instant::now()) else { return };
        tracing::info!(reason, object = object.name.as_deref(), "{text}");
        let event = Event {
            metadata: ObjectMeta { name: Some(name.clone()), ..ObjectMeta::default() },
            involved_object: object.clone(),
            type_: Some(kind.to_owned()),
            reason: Some(reason.to_owned()),
            message: Some(text),
            count: Some(sent.count),
            first_timestamp: Some(Time(sent.first)),
            last_timestamp: Some(Time(Timestamp::now())),
            source: Some(EventSource { component: Some(COMPONENT.to_owned()), host: None }),
            reporting_component: Some(COMPONENT.to_owned()),
            reporting_instance: Some(self.reporter.clone()),
            ..Event::default()
        };
        let events =
            Api::<Event>::namespaced(self.client.clone(), object.namespace.as_deref().unwrap_or("default"));
        if let Err(error) =
            events.patch(&name, &PatchParams::apply(COMPONENT).force(), &Patch::Apply(event)).await
        {
            tracing::warn!(reason, error = %Error::from(error), "can't record an Event");
            self.history.lock().note_failure(&name);
        }
    }
}

/// The next leader uses the same name, and so continues the Event.
fn name_of_event(object: &ObjectReference, reason: &str) -> String {
    let mut hasher = DefaultHasher::new();
    (&object.kind, &object.namespace, &object.name, &object.uid, reason).hash(&mut hasher);
    let name: String =
        object.name.as_deref().unwrap_or(COMPONENT).chars().take(NAME_CHARACTERS_MAX).collect();
    format!("{}.{:016x}", name.trim_end_matches(['.', '-']), hasher.finish())
}

#[derive(Clone)]
struct Sent {
    /// `None` if Kubernetes has not taken it.
    text: Option<String>,
    at: Instant,
    first: Timestamp,
    count: i32,
}

#[derive(Default)]
struct History(BTreeMap<String, Sent>);

impl History {
    /// Notes the Event as sent, unless it is too early for it.
    fn note_if_due(&mut self, name: &str, text: &str, now: Instant) -> Option<Sent> {
        let last = self.0.get(name);
        if let Some(last) = last {
            let pause = if last.text.as_deref() == Some(text) { REPEAT_AFTER } else { CHANGE_AFTER };
            if now < last.at + pause {
                return None;
            }
        }
        let sent = Sent {
            text: Some(text.to_owned()),
            at: now,
            first: last.map_or_else(Timestamp::now, |last| last.first),
            count: last.map_or(1, |last| last.count.saturating_add(1)),
        };
        self.0.insert(name.to_owned(), sent.clone());
        if self.0.len() > REMEMBERED_MAX
            && let Some(oldest) = self.0.iter().min_by_key(|(_, sent)| sent.at).map(|(name, _)| name.clone())
        {
            self.0.remove(&oldest);
        }
        Some(sent)
    }

    fn note_failure(&mut self, name: &str) {
        if let Some(sent) = self.0.get_mut(name) {
            sent.text = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many Events are sent in ten minutes, with a call in each second.
    fn sent_of(text: impl Fn(u64) -> String) -> usize {
        let (mut history, start) = (History::default(), Instant::now());
        (0..600)
            .filter_map(|second| history.note_if_due("a", &text(second), start + Duration::from_secs(second)))
            .count()
    }

    #[test]
    fn calls_in_every_tick_are_no_flood() {
        assert_eq!(sent_of(|_| "waiting".to_owned()), 2);
        assert_eq!(sent_of(|second| format!("{second} chunks")), 60);
    }

    #[test]
    fn event_that_was_lost_is_sent_again_soon() {
        let (mut history, start) = (History::default(), Instant::now());
        history.note_if_due("a", "waiting", start).unwrap();
        history.note_failure("a");
        assert_eq!(history.note_if_due("a", "waiting", start + CHANGE_AFTER).unwrap().count, 2);
    }

    #[test]
    fn each_object_and_reason_has_its_own_event() {
        let object = |uid: &str| ObjectReference {
            name: Some("a".repeat(253)),
            uid: Some(uid.to_owned()),
            ..Default::default()
        };
        let name = name_of_event(&object("1"), "Waiting");
        assert!(name.len() <= 253);
        assert_ne!(name, name_of_event(&object("2"), "Waiting"));
        assert_ne!(name, name_of_event(&object("1"), "Done"));
    }
}
