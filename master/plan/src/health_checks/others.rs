//! Health checks about releases and quotas.

use gfs_proto::overview::{ClusterOverview, Color, Finding, Light};

use super::{Facts, Found, list_names, name_of, verb};

pub(super) fn judge(overview: &ClusterOverview, facts: &Facts, found: &mut Found) {
    if let Some(finding) = older_releases(overview, facts).or_else(|| held_version(facts)) {
        found.add(finding);
    }
    if facts.full_quotas > 0 {
        let count = facts.full_quotas;
        let text = match count {
            1 => "The quota of a directory has refused a change, and is nearly used up.".to_owned(),
            _ => format!("The quotas of {count} directories have refused changes, and are nearly used up."),
        };
        let advice = format!(
            "Raise {} with `gfs set`, or delete files there. This lists the directories:",
            verb(count, "it", "them")
        );
        found.add(Finding::new(Light::Quota, Color::Yellow, text).advise(advice, "gfs df --quotas"));
    }
}

/// The numbers of a release such as `0.3.0 (a1b2c3d)`. Servers that are too old to report one have none.
fn numbers_of(release: &str) -> Vec<u32> {
    let number = release.split(' ').next().unwrap_or_default();
    number.split('.').map_while(|part| part.parse().ok()).collect()
}

fn older_releases(overview: &ClusterOverview, facts: &Facts) -> Option<Finding> {
    // A master reports its release a moment after it has first answered.
    let has_reported =
        |id: usize| facts.details.masters.get(id).is_some_and(|master| master.version_known > 0);
    let masters =
        overview.masters.iter().enumerate().filter(|(at, master)| master.lag.is_some() && has_reported(*at));
    let masters = masters.map(|(_, master)| (master.name.clone(), &master.release));
    let of_volumes = overview.volumes.iter().flat_map(|volume| {
        let heard = volume.masters.iter().filter(|master| master.lag.is_some() && !master.release.is_empty());
        heard.map(|master| (format!("{} of {}", master.name, volume.path), &master.release))
    });
    let masters = masters.chain(of_volumes);
    let chunkservers = overview.chunkservers.iter().filter(|server| server.alive);
    let servers: Vec<_> =
        masters.chain(chunkservers.map(|server| (name_of(server.id), &server.release))).collect();
    let newest = servers.iter().map(|(_, release)| numbers_of(release)).max()?;
    let older = servers.into_iter().filter(|(_, release)| numbers_of(release) < newest);
    let older: Vec<String> = older.map(|(name, _)| name).collect();
    (!older.is_empty()).then(|| {
        let newest = newest.iter().map(u32::to_string).collect::<Vec<_>>().join(".");
        let text = format!(
            "{} {} a release before {newest}.",
            list_names(&older),
            verb(older.len() as u64, "runs", "run")
        );
        let advice =
            "Upgrade the masters first, then the chunkservers, one at a time. This shows each release:";
        Finding::new(Light::OlderRelease, Color::Yellow, text).advise(advice, "gfs cluster status")
    })
}

fn held_version(facts: &Facts) -> Option<Finding> {
    let (version, known) = (facts.details.version, facts.details.version_known);
    (facts.details.version_held && version < known).then(|| {
        let text =
            format!("The cluster is held at version {version}, so it lacks the features of version {known}.");
        let advice = "When you no longer need to roll back to the older release:";
        Finding::new(Light::OlderRelease, Color::Yellow, text)
            .advise(advice, "gfs cluster set --hold-version false")
    })
}
