//! The overview of a cluster, as the leader makes it and as the shell, the web UI and the metrics show it. The messages are
//! in `proto/insight.proto`; here is what all who show them have to agree on.
//!
//! May use: `id`, `units`.

mod coding;
mod from_details;
mod health_checks;

use crate::text::count_of;
use crate::time::UnixMs;

pub use crate::pb::{
    BackgroundTask, ChunkserverOverview, ClusterOverview, Color, DoorOverview, Finding, FindingChange,
    MasterOverview, ServerTasks, TrafficCurve, TrafficPoint,
};
pub use health_checks::Light;

impl Color {
    /// `green`, `grey`, `yellow` or `red`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Green => "green",
            Self::Grey => "grey",
            Self::Yellow => "yellow",
            Self::Red => "red",
        }
    }

    /// A word for those who can't see the color.
    pub fn word(self) -> &'static str {
        match self {
            Self::Green => "ok",
            Self::Grey => "unknown",
            Self::Yellow => "warning",
            Self::Red => "problem",
        }
    }
}

impl Finding {
    /// A health check about the whole cluster, without advice.
    pub fn new(light: Light, color: Color, text: impl Into<String>) -> Self {
        Self { light: light.name().to_owned(), color: color.into(), text: text.into(), ..Self::default() }
    }

    /// Sets what the health check is about.
    pub fn about(self, subject: impl Into<String>) -> Self {
        Self { subject: subject.into(), ..self }
    }

    /// Sets what to do.
    pub fn advise(self, advice: impl Into<String>, command: impl Into<String>) -> Self {
        Self { advice: advice.into(), command: command.into(), ..self }
    }

    /// Sets whether an operator has announced the cause.
    pub fn planned_if(self, planned: bool) -> Self {
        Self { planned, ..self }
    }

    /// Whether the health check is of this kind.
    pub fn is(&self, light: Light) -> bool {
        self.light == light.name()
    }

    /// Whether both are about the same fault, although their texts and colors may differ.
    pub fn is_same_fault(&self, other: &Self) -> bool {
        self.light == other.light && self.subject == other.subject
    }
}

impl FindingChange {
    /// What has changed between two lists of health checks: those that are new or have another color, then those
    /// that have ended.
    pub fn between(before: &[Finding], after: &[Finding], at: UnixMs) -> Vec<Self> {
        let is_known =
            |new: &Finding| before.iter().any(|old| old.is_same_fault(new) && old.color == new.color);
        let begun = after.iter().filter(|new| !is_known(new)).cloned();
        let ended = before.iter().filter(|old| !after.iter().any(|new| new.is_same_fault(old)));
        let ended = ended.map(|old| Finding { color: Color::Green.into(), ..old.clone() });
        begun.chain(ended).map(|finding| Self { at_ms: at.raw(), finding: Some(finding) }).collect()
    }
}

/// The health checks `now`, and those from `before` that can't be judged now, and so have not ended: without a
/// leader all, and while replicas are counted, those that need the count.
pub fn with_unjudged(before: &[Finding], now: &[Finding]) -> Vec<Finding> {
    let has = |light| now.iter().any(|finding| finding.is(light));
    let needs_count = |finding: &Finding| {
        let of_servers =
            [Light::ChunkserverSilent, Light::TooFewChunkservers, Light::DrainStuck, Light::MasterSilent];
        finding.light.starts_with("chunks_") || of_servers.into_iter().any(|light| finding.is(light))
    };
    let is_unjudged = |old: &&Finding| has(Light::NoLeader) || (has(Light::Unmeasured) && needs_count(old));
    let kept = before.iter().filter(is_unjudged).filter(|old| !now.iter().any(|new| new.is_same_fault(old)));
    now.iter().chain(kept).cloned().collect()
}

impl ClusterOverview {
    /// The overview of a cluster of which no leader answers. `why` is the last error.
    pub fn without_leader(cluster: String, why: &str, now: UnixMs) -> Self {
        let finding =
            Finding::new(Light::NoLeader, Color::Red, format!("No leader of the masters answers: {why}."));
        let finding = finding.advise(
            "Start masters until more than half of them run. If most are lost permanently, see `gfs master recover --help`. \
             This says which ones answer:",
            "gfs cluster status --timeout 3s",
        );
        let findings = vec![Finding { since_ms: now.raw(), ..finding }];
        Self { cluster, measured_at_ms: now.raw(), findings, ..Self::default() }
    }

    /// The worst color of the health checks. A color of a later release counts as grey.
    pub fn color(&self) -> Color {
        let color = |finding: &Finding| Color::try_from(finding.color).unwrap_or(Color::Grey);
        self.findings.iter().map(color).max().unwrap_or(Color::Green)
    }

    /// Whether there is a health check of this kind.
    pub fn has(&self, light: Light) -> bool {
        self.findings.iter().any(|finding| finding.is(light))
    }

    fn has_red(&self, light: Light) -> bool {
        self.findings.iter().any(|finding| finding.is(light) && finding.color() == Color::Red)
    }

    /// Whether nothing can be written because the chunkservers are full.
    pub fn is_full(&self) -> bool {
        self.has_red(Light::ChunkserversFull)
    }

    fn why_nothing_is_written(&self) -> Option<&'static str> {
        let voters = || self.masters.iter().filter(|master| master.role != "shadow");
        let full_masters = voters().filter(|master| master.free_bytes == Some(0)).count();
        if self.is_full() {
            Some("The cluster is full: nothing can be written.")
        } else if self.has_red(Light::TooFewChunkservers) {
            Some("Nothing can be written.")
        } else {
            (full_masters > 0 && 2 * full_masters >= voters().count())
                .then_some("The masters are full: no files can be created.")
        }
    }

    /// Whether data can be read and written, and how much there is to do, as in `All files can be read. 1 thing to do.`
    pub fn headline(&self) -> String {
        let reads = match self.chunks_unreadable {
            _ if self.has(Light::NoLeader) => "The cluster does not answer.",
            Some(1..) => "Some files can't be read.",
            _ if self.has_red(Light::VolumeSilent) => "The files of a volume may be unavailable.",
            None => "It is not known yet whether all files can be read.",
            Some(0) => "All files can be read.",
        };
        // The worse news comes first: a headline is also the subject of a mail.
        let data = match self.why_nothing_is_written() {
            None => reads.to_owned(),
            Some(writes) if self.chunks_unreadable > Some(0) => format!("{reads} {writes}"),
            Some(writes) => format!("{writes} {reads}"),
        };
        match self.findings.iter().filter(|finding| finding.color() >= Color::Yellow).count() {
            0 if self.color() == Color::Green => format!("{data} Nothing to do."),
            0 => data,
            count => format!("{data} {} to do.", count_of(count as u64, "thing")),
        }
    }

    /// What may fail next without harm, as in `1 master and 2 chunkservers`; `None` if that is unknown.
    pub fn spare_servers(&self) -> Option<String> {
        let show = |spare: u32, kind: &str| match spare {
            0 => format!("no {kind}"),
            spare => count_of(spare.into(), kind),
        };
        Some(format!(
            "{} and {}",
            show(self.spare_masters?, "master"),
            show(self.spare_chunkservers?, "chunkserver")
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finding(light: Light, color: Color) -> Finding {
        Finding::new(light, color, "text")
    }

    #[test]
    fn headline_says_whether_data_is_there_and_what_is_to_do() {
        let headline = |chunks_unreadable, findings| {
            ClusterOverview { chunks_unreadable, findings, ..ClusterOverview::default() }.headline()
        };
        let (grey, yellow) = (finding(Light::Unmeasured, Color::Grey), finding(Light::Quota, Color::Yellow));
        assert_eq!(headline(Some(0), vec![]), "All files can be read. Nothing to do.");
        assert_eq!(headline(Some(0), vec![grey.clone()]), "All files can be read.");
        assert_eq!(
            headline(Some(0), vec![yellow.clone(), grey.clone()]),
            "All files can be read. 1 thing to do."
        );
        assert_eq!(
            headline(Some(2), vec![yellow.clone(), yellow]),
            "Some files can't be read. 2 things to do."
        );
        assert_eq!(headline(None, vec![grey]), "It is not known yet whether all files can be read.");
        let silent = ClusterOverview::without_leader(String::new(), "refused", UnixMs::default());
        assert_eq!(
            (silent.color(), &*silent.headline()),
            (Color::Red, "The cluster does not answer. 1 thing to do.")
        );
    }

    #[test]
    fn color_of_a_later_release_is_not_green() {
        let findings = vec![Finding { color: 77, ..Finding::default() }];
        assert_eq!(ClusterOverview { findings, ..ClusterOverview::default() }.color(), Color::Grey);
    }

    #[test]
    fn new_text_alone_is_no_change() {
        let silent = |server: &str, color| finding(Light::ChunkserverSilent, color).about(server);
        let before = [silent("s1", Color::Yellow), silent("s2", Color::Yellow), silent("s3", Color::Yellow)];
        let reworded = Finding { text: "other".to_owned(), ..silent("s1", Color::Yellow) };
        let after = [reworded, silent("s2", Color::Red), silent("s4", Color::Yellow)];
        let changes = FindingChange::between(&before, &after, UnixMs::default());
        let changes: Vec<Finding> = changes.into_iter().filter_map(|change| change.finding).collect();
        assert_eq!(
            changes,
            [silent("s2", Color::Red), silent("s4", Color::Yellow), silent("s3", Color::Green)]
        );
    }
}
