//! A small model of erasure coding: one chunk on four servers, as two replicas or as 2+1 shards. The leader codes it,
//! turns it back for writes, repairs it and sweeps. It may give up any grant, orders arrive late, a disk is lost, and the
//! masters are restored from a backup of any moment. No read may be stale, and one lost server may lose nothing.
//!
//! The main model covers the grants among replicas. So here a member stores and adopts in one step, and a write reaches
//! all members at once. Shards are made, and members answer, in the order of their places.

use std::fmt;

use crate::small;

pub(crate) const BUGS: &[(&str, &str)] = &[
    ("coded_under_lease", "shards are made from a version that has a lease"),
    (
        "coded_from_old_version",
        "shards are named although the chunk has had a grant since their source version",
    ),
    ("named_unchecked", "a member stores the version without checking that it has the right piece"),
    ("named_without_version", "a grant leaves the version of a shard as it is"),
    ("holders_not_fenced", "a new form is confirmed while servers that it leaves out still serve"),
    ("old_piece_serves", "a member goes on serving its piece of the old form"),
    (
        "old_piece_validated",
        "a member serves its piece with the highest version, even if that is of the old form",
    ),
    ("turned_back_alone", "a write turns the chunk back into a single replica"),
    ("late_order_replaces", "an order to make a piece replaces one that a later grant has named"),
    ("order_replaces_pending", "an order to make a piece may replace one that the pending grant has named"),
    ("flag_ends_shard", "a shard that a grant has left out is never taken back"),
    ("swept_while_pending", "unnamed pieces are deleted while a grant is pending"),
    ("swept_while_incomplete", "unnamed pieces are deleted as soon as k shards are named"),
    ("complete_on_one_opinion", "the leader's own orders count as proof that all shards exist"),
    ("newer_form_swept", "restored masters delete the pieces that their backup doesn't name"),
    ("half_named_shards_win", "restored masters choose the form by the stored versions"),
    ("coded_looks_lost", "restored masters give up a chunk whose members have no replica"),
    (
        "restored_pending_trusted",
        "restored masters assume that the backup's pending grant was never confirmed",
    ),
    ("restore_falls_back", "the first grant after a restore is replaced by one of the backup's form"),
];

const SERVERS: u8 = 4;
const DATA_SHARDS: u32 = 2;
const ALL_SHARDS: u32 = 3;

/// Where a piece can be: a server, and the index if it is a shard.
struct Place {
    server: u8,
    index: Option<u8>,
}

/// Three servers can hold both forms, and the last shard can move.
const PLACES: [Place; 7] = [
    Place { server: 0, index: None },
    Place { server: 1, index: None },
    Place { server: 2, index: None },
    Place { server: 1, index: Some(0) },
    Place { server: 2, index: Some(1) },
    Place { server: 3, index: Some(2) },
    Place { server: 0, index: Some(2) },
];

/// A bit for each of [`PLACES`].
type Places = u8;
const REPLICAS: Places = 0b000_0111;
const REPLICA_SETS: [Places; 2] = [0b011, 0b110];
const SHARD_SETS: [Places; 5] = [0b011_1000, 0b101_1000, 0b001_1000, 0b010_1000, 0b011_0000];

fn each(places: Places) -> impl Iterator<Item = usize> {
    (0..PLACES.len()).filter(move |place| has(places, *place))
}
fn has(places: Places, place: usize) -> bool {
    places >> place & 1 == 1
}
fn count_indexes(places: Places) -> u32 {
    each(places)
        .filter_map(|place| PLACES[place].index)
        .fold(0_u8, |all, index| all | 1 << index)
        .count_ones()
}
fn is_readable(places: Places) -> bool {
    places & REPLICAS != 0 || count_indexes(places) >= DATA_SHARDS
}
fn on_server(server: u8) -> Places {
    each(!0).filter(|place| PLACES[*place].server == server).fold(0, |all, place| all | 1 << place)
}
/// All places on the servers of these places.
fn on_same_servers(places: Places) -> Places {
    each(places).fold(0, |all, place| all | on_server(PLACES[place].server))
}

/// What happens in a step, and to which pieces.
struct Event(&'static str, Places);

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)?;
        each(self.1).try_for_each(|place| match PLACES[place] {
            Place { server, index: None } => write!(f, " [replica on s{server}]"),
            Place { server, index: Some(index) } => write!(f, " [shard {index} on s{server}]"),
        })
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Piece {
    stored: u8,
    /// The adopted version of a replica, or the source version of a shard.
    origin: u8,
    /// Number of writes in its content.
    writes: u8,
    /// Only the leader believes that it exists: no server has reported it.
    is_phantom: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Grant {
    version: u8,
    members: Places,
    /// The members that must have the content already.
    base: Places,
    /// The source version of the shards, or the least adopted version of a replica in the base.
    origin: u8,
    has_writer: bool,
}

impl Grant {
    fn is_coded(self) -> bool {
        self.members & REPLICAS == 0
    }
}

/// The chunk in the masters' state.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Row {
    confirmed: Grant,
    pending: Option<Grant>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Order {
    place: u8,
    /// `None` deletes.
    piece: Option<Piece>,
    /// A piece with a higher stored version stays as it is.
    version: u8,
}

/// How much may still happen.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Budget {
    grants: u8,
    late_order: bool,
    loss: bool,
    phantom: bool,
    backup: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct State {
    row: Row,
    /// The highest version ever given out. Restored masters skip beyond it.
    last_version: u8,
    pieces: [Option<Piece>; PLACES.len()],
    validated: Places,
    /// The members that have stored the pending grant.
    answered: Places,
    acknowledged_writes: u8,
    /// A second write under the same grant would show nothing new.
    has_written: bool,
    late_order: Option<Order>,
    backup: Option<Row>,
    /// The masters were restored, found later pieces, and have confirmed no grant since.
    is_outdated: bool,
    has_lost_disk: bool,
    budget: Budget,
}

impl State {
    fn find(&self, matches: impl Fn(Piece) -> bool) -> Places {
        each(!0)
            .filter(|place| self.pieces[*place].is_some_and(&matches))
            .fold(0, |all, place| all | 1 << place)
    }

    /// The pieces on the servers of `live` from which the leader would take the content.
    fn sources(&self, live: Places, bug: &str) -> Places {
        let confirmed = self.row.confirmed;
        if self.is_outdated {
            let rank =
                |piece: Piece| if bug == "half_named_shards_win" { piece.stored } else { piece.origin };
            let newest = each(live).filter_map(|place| self.pieces[place]).map(rank).max();
            live & self.find(|piece| Some(rank(piece)) == newest)
        } else if confirmed.is_coded() {
            let eligible = if bug == "flag_ends_shard" { confirmed.members } else { !REPLICAS };
            live & eligible & self.find(|piece| piece.origin == confirmed.origin)
        } else {
            live & confirmed.members & self.find(|piece| piece.origin >= confirmed.version)
        }
    }

    fn is_bad(&self, bug: &str) -> bool {
        let stale = self.find(|piece| piece.writes < self.acknowledged_writes);
        let intact = self.find(|piece| !piece.is_phantom) & !stale;
        let survives = |live: Places| {
            let sources = self.sources(live, bug);
            is_readable(sources) && sources & stale == 0 && is_readable(live & intact)
        };
        self.validated & stale != 0
            || !survives(!0)
            || !self.has_lost_disk && (0..SERVERS).any(|server| !survives(!on_server(server)))
    }

    /// Heartbeats are answered as early as possible, and validations end as late as possible.
    fn validate(&mut self, bug: &str) {
        let Row { confirmed, pending } = self.row;
        let mut named = confirmed.members & pending.map_or(!0, |pending| pending.members);
        if bug == "old_piece_validated" {
            let stored = |place: &usize| self.pieces[*place].map(|piece| piece.stored);
            let highest =
                each(named).filter_map(|place| each(on_same_servers(1 << place)).max_by_key(stored));
            named = highest.fold(0, |all, place| all | 1 << place);
        } else {
            named &= self.find(|piece| piece.stored >= confirmed.version);
        }
        if !self.is_outdated {
            self.validated |= named;
        }
        self.validated &= self.find(|_| true);
    }

    fn execute(&mut self, order: Order, bug: &str) {
        let slot = &mut self.pieces[usize::from(order.place)];
        let is_forced = bug == "late_order_replaces" && order.piece.is_some();
        if is_forced || slot.is_none_or(|piece| piece.stored <= order.version) {
            *slot = order.piece;
        }
    }

    /// Orders to make a shard, or to decode into a replica.
    fn orders_to_make(&self, bug: &str) -> Vec<Order> {
        let Row { confirmed, pending } = self.row;
        let sources = self.sources(!0, bug);
        let Some(source) = each(sources).find_map(|place| self.pieces[place]) else { return Vec::new() };
        if self.is_outdated || !confirmed.is_coded() && !self.may_code(bug) {
            return Vec::new();
        }
        let piece = Piece { stored: source.origin, is_phantom: false, ..source };
        let version = pending.filter(|_| bug == "order_replaces_pending").unwrap_or(confirmed).version;
        let missing = SHARD_SETS[0] & !self.find(|made| made.origin == source.origin);
        let next = each(missing).next().map_or(0, |place| 1 << place);
        let targets = if confirmed.is_coded() { 0b010 | !REPLICAS & !sources } else { next };
        each(targets).map(|place| Order { place: place as u8, piece: Some(piece), version }).collect()
    }

    fn may_code(&self, bug: &str) -> bool {
        self.row.pending.is_none() && (!self.row.confirmed.has_writer || bug == "coded_under_lease")
    }

    fn orders_to_delete(&self, bug: &str) -> Vec<Order> {
        let Row { confirmed, pending } = self.row;
        let is_reported = |piece: Piece| !piece.is_phantom || bug == "complete_on_one_opinion";
        let good =
            confirmed.members & self.find(|piece| is_reported(piece) && piece.origin >= confirmed.origin);
        let needed = if bug == "swept_while_incomplete" { DATA_SHARDS } else { ALL_SHARDS };
        let is_complete =
            if confirmed.is_coded() { count_indexes(good) >= needed } else { good == confirmed.members };
        if !is_complete
            || pending.is_some() && bug != "swept_while_pending"
            || self.is_outdated && bug != "newer_form_swept"
        {
            return Vec::new();
        }
        let order = |place: usize| {
            Some(Order { place: place as u8, piece: None, version: self.pieces[place]?.stored })
        };
        each(!confirmed.members).filter_map(order).collect()
    }

    /// The grants that the leader may prepare. Each replaces the pending one.
    fn possible_grants(&self, bug: &str) -> Vec<Grant> {
        let (confirmed, version) = (self.row.confirmed, self.last_version + 1);
        let sources = self.sources(!0, bug);
        let origins = each(sources).filter_map(|place| self.pieces[place]).map(|piece| piece.origin);
        let Some(origin) = origins.min() else { return Vec::new() };
        let coded = |members, origin| Grant { version, members, base: members, origin, has_writer: false };
        let mut grants = Vec::new();
        let is_turned_back = confirmed.is_coded() && !self.is_outdated;
        let holders = if is_turned_back { self.find(|piece| piece.origin == origin) } else { sources };
        let alone = (is_turned_back && bug == "turned_back_alone").then_some(0b010);
        for members in REPLICA_SETS.into_iter().chain(alone).filter(|members| members & holders != 0) {
            let base = members & holders;
            grants.extend([false, true].map(|has_writer| Grant {
                version,
                members,
                base,
                origin,
                has_writer,
            }));
        }
        // With equal content, restored masters keep the replicas unless all shards exist.
        let least = if sources & REPLICAS == 0 { DATA_SHARDS } else { ALL_SHARDS };
        let present =
            SHARD_SETS.into_iter().filter(|set| set & !sources == 0 && count_indexes(*set) >= least);
        grants.extend(present.map(|members| coded(members, origin)));
        if !confirmed.is_coded() && !self.is_outdated && self.may_code(bug) {
            let oldest = if bug == "coded_from_old_version" { 1 } else { confirmed.version };
            let is_made = |source: &u8| SHARD_SETS[0] & !self.find(|piece| piece.origin == *source) == 0;
            grants.extend(
                (oldest..=confirmed.version).filter(is_made).map(|source| coded(SHARD_SETS[0], source)),
            );
        }
        grants
    }

    /// A member stores the version of the pending grant, unless it lacks the content.
    fn store(&mut self, grant: Grant, place: usize, bug: &str) {
        let fits =
            |piece: &Piece| piece.origin == grant.origin || !grant.is_coded() && piece.origin > grant.origin;
        let is_in_base = has(grant.base, place);
        let donors = if is_in_base { 1 << place } else { grant.base & self.answered };
        match each(donors).find_map(|donor| self.pieces[donor].filter(fits)) {
            Some(_) if grant.is_coded() && bug == "named_without_version" => {}
            Some(piece) => {
                let origin = if grant.is_coded() { piece.origin } else { grant.version };
                self.pieces[place] = Some(Piece { stored: grant.version, origin, ..piece });
            }
            None if is_in_base && bug == "named_unchecked" => {}
            None => return,
        }
        self.answered |= 1 << place;
        if bug != "old_piece_serves" {
            self.validated &= !on_same_servers(1 << place) | 1 << place;
        }
    }

    fn confirm(&mut self, grant: Grant, bug: &str) {
        if bug != "holders_not_fenced" || grant.is_coded() == self.row.confirmed.is_coded() {
            self.validated &= on_same_servers(grant.members);
        }
        let origin = if grant.is_coded() { grant.origin } else { grant.version };
        self.row = Row { confirmed: Grant { base: 0, origin, ..grant }, pending: None };
        (self.answered, self.has_written, self.is_outdated) = (0, false, false);
    }

    /// Restored masters wait for the reports of all servers, and for the fence. Servers refuse the former leader's orders.
    fn restore(&mut self, row: Row, bug: &str) {
        let known = row.pending.filter(|_| bug == "restored_pending_trusted").unwrap_or(row.confirmed);
        self.is_outdated = self.find(|piece| piece.stored > known.version) != 0;
        (self.row, self.backup, self.late_order) = (row, None, None);
        (self.validated, self.answered, self.has_written) = (0, 0, true);
        if self.is_outdated {
            self.row.pending = None;
        }
        if bug == "coded_looks_lost" && !known.is_coded() && self.find(|_| true) & known.members == 0 {
            self.pieces = Default::default();
        }
    }
}

fn successors(s: &State, bug: &str) -> Vec<(Event, State)> {
    let mut all = Vec::new();
    let mut step = |is_possible: bool, event: Event, change: &dyn Fn(&mut State)| {
        if is_possible {
            let mut t = *s;
            change(&mut t);
            t.validate(bug);
            if t != *s {
                all.push((event, t));
            }
        }
    };
    let Row { confirmed, pending } = s.row;
    let is_active = confirmed.members & !s.find(|piece| piece.stored == confirmed.version) == 0;
    step(confirmed.has_writer && is_active && !s.has_written, Event("a client writes", 0), &|t| {
        (t.acknowledged_writes, t.has_written) = (s.acknowledged_writes + 1, true);
        each(confirmed.members)
            .for_each(|place| t.pieces[place].iter_mut().for_each(|piece| piece.writes += 1));
    });
    for order in s.orders_to_make(bug).into_iter().chain(s.orders_to_delete(bug)) {
        let event =
            |making, deleting| Event(if order.piece.is_some() { making } else { deleting }, 1 << order.place);
        step(true, event("a server makes", "the sweep deletes"), &|t| t.execute(order, bug));
        step(s.budget.late_order, event("an order is delayed: make", "an order is delayed: delete"), &|t| {
            (t.late_order, t.budget.late_order) = (Some(order), false);
        });
        step(
            s.budget.phantom && order.piece.is_some() && !confirmed.is_coded(),
            Event("a server only seems to make", 1 << order.place),
            &|t| {
                t.execute(
                    Order { piece: order.piece.map(|piece| Piece { is_phantom: true, ..piece }), ..order },
                    bug,
                );
                t.budget.phantom = false;
            },
        );
    }
    if let Some(order) = s.late_order {
        step(true, Event("the delayed order arrives", 0), &|t| {
            t.execute(order, bug);
            t.late_order = None;
        });
    }
    for grant in s.possible_grants(bug) {
        let text = if grant.has_writer {
            "a grant with a writer is prepared for"
        } else {
            "a grant is prepared for"
        };
        step(s.budget.grants > 0, Event(text, grant.members), &|t| {
            (t.row.pending, t.last_version, t.answered) = (Some(grant), grant.version, 0);
            t.budget.grants -= 1;
            t.is_outdated &= bug != "restore_falls_back";
        });
    }
    if let Some(grant) = pending {
        if let Some(place) = each(grant.base & !s.answered).chain(each(grant.members & !s.answered)).next() {
            step(true, Event("the version is stored with", 1 << place), &|t| t.store(grant, place, bug));
        }
        step(s.answered == grant.members, Event("the grant is confirmed", 0), &|t| t.confirm(grant, bug));
    }
    for lost in each(s.find(|_| s.budget.loss)).flat_map(|place| [1 << place, on_same_servers(1 << place)]) {
        step(true, Event("a disk is lost with", lost), &|t| {
            each(lost).for_each(|place| t.pieces[place] = None);
            (t.has_lost_disk, t.budget.loss) = (true, false);
        });
    }
    step(s.budget.backup, Event("the masters are backed up", 0), &|t| {
        (t.backup, t.budget.backup) = (Some(s.row), false);
    });
    if let Some(row) = s.backup {
        step(true, Event("the masters are restored", 0), &|t| t.restore(row, bug));
    }
    all
}

/// Two replicas, or the shards that were just made from them.
fn first_state(is_coded: bool, budget: Budget) -> State {
    let (version, members) = if is_coded { (2, SHARD_SETS[0]) } else { (1, REPLICA_SETS[0]) };
    let row = Row { confirmed: Grant { version, members, origin: 1, ..Grant::default() }, pending: None };
    let mut state = State { row, last_version: version, validated: members, budget, ..State::default() };
    for place in each(members) {
        state.pieces[place] = Some(Piece { stored: version, origin: 1, ..Piece::default() });
    }
    state
}

/// Visits every state that so many grants reach from either form, with one kind of fault at a time. Returns their number,
/// and the steps to the first one that breaks a promise.
pub(crate) fn explore(bug: &str, grants_max: u8) -> (usize, Option<Vec<String>>) {
    let budgets = (1..=grants_max).flat_map(|grants| {
        let calm = Budget { grants, ..Budget::default() };
        [
            Budget { phantom: true, ..calm },
            Budget { loss: true, ..calm },
            Budget { late_order: true, ..calm },
            Budget { backup: true, ..calm },
        ]
    });
    let mut total = 0;
    for first in budgets.flat_map(|budget| [true, false].map(|is_coded| first_state(is_coded, budget))) {
        let (states, counterexample) =
            small::explore(first, |state| successors(state, bug), |state| state.is_bad(bug));
        total += states;
        if let Some(mut steps) = counterexample {
            steps.insert(0, Event("the chunk begins as", first.row.confirmed.members).to_string());
            return (total, Some(steps));
        }
    }
    (total, None)
}
