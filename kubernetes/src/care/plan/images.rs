//! Keeps a rollback from starting programs that don't know the cluster version (docs/develop/decisions/0065).
//!
//! The name of an image doesn't say which versions it knows. So the controller notes that while the image runs.

use super::{Facts, Step};
use crate::care::objects::ImageNote;

/// Helm keeps ten revisions by default. The notes of this many images take a few KiB.
const NOTES_MAX: usize = 64;

pub(in crate::care) fn plan(facts: &Facts) -> Vec<Step> {
    let masters = &facts.groups.masters;
    let mut notes = masters.images.clone();
    // The controller of an outdated pod's release may have made no note. That pod runs at least the present version.
    for pod in facts.groups.both().iter().flat_map(|group| group.pods.values()).filter(|pod| pod.is_ready) {
        if notes.iter().all(|note| note.image != pod.image) {
            notes.push(ImageNote { image: pod.image.clone(), version: facts.status.version });
        }
    }
    if let Some(image) = image_of_leader(facts) {
        notes.retain(|note| note.image != image);
        notes.push(ImageNote { image: image.to_owned(), version: facts.status.version_known });
    }
    notes.drain(..notes.len().saturating_sub(NOTES_MAX));
    if notes == masters.images { Vec::new() } else { vec![Step::NoteImages(notes)] }
}

/// Why no server may be started from the chart's image, if none may.
pub(in crate::care) fn obstacle(facts: &Facts) -> Option<String> {
    let (version, running) = (facts.status.version, image_of_leader(facts));
    // A tag can move to a newer program, so the leader's image is good whatever its note says.
    let is_wanted =
        |image: &str| Some(image) != running && facts.groups.both().iter().any(|group| group.image == image);
    let old =
        facts.groups.masters.images.iter().find(|note| note.version < version && is_wanted(&note.image))?;
    Some(format!(
        "the cluster version has risen to {version}, but the image {} was last seen with version {}; delete no \
         server's pod, and run `helm upgrade` with {}",
        old.image,
        old.version,
        running.unwrap_or("the image of the running masters")
    ))
}

fn image_of_leader(facts: &Facts) -> Option<&str> {
    let (_, pod) = facts.groups.masters.pods.iter().find(|(ordinal, _)| facts.leads(**ordinal))?;
    Some(&pod.image)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::care::plan::example::cluster;
    use crate::release::Role;

    /// Lets the leader run this image, and takes the controller's notes.
    fn lead_with(facts: &mut Facts, image: &str, version_known: u32) {
        facts.pod(Role::Master, 0).image = image.to_owned();
        facts.status.version_known = version_known;
        if let [Step::NoteImages(notes)] = &plan(facts)[..] {
            facts.groups.masters.images = notes.clone();
        }
        assert_eq!(plan(facts), []);
    }

    #[test]
    fn old_image_is_refused_once_the_version_has_risen() {
        let mut facts = cluster(3, 3);
        lead_with(&mut facts, "gfs:b", 13);
        assert_eq!(obstacle(&facts), None);
        facts.status.version = 13;
        lead_with(&mut facts, "gfs:b", 13);
        assert!(obstacle(&facts).unwrap().contains("gfs:a was last seen with version 12"));
        facts.groups.masters.image = "gfs:b".to_owned();
        assert!(obstacle(&facts).is_some(), "the chunkservers still have the old image");
        facts.groups.chunkservers.image = "gfs:never-seen".to_owned();
        assert_eq!(obstacle(&facts), None);
    }

    #[test]
    fn earlier_image_that_knows_the_version_may_return() {
        let mut facts = cluster(3, 3);
        lead_with(&mut facts, "gfs:a", 13);
        lead_with(&mut facts, "gfs:b", 13);
        facts.status.version = 13;
        assert_eq!(obstacle(&facts), None);
    }

    #[test]
    fn tag_that_has_moved_is_not_refused() {
        let mut facts = cluster(3, 3);
        lead_with(&mut facts, "gfs:a", 12);
        (facts.status.version, facts.status.version_known) = (13, 13);
        assert_eq!(obstacle(&facts), None);
    }

    #[test]
    fn oldest_notes_are_dropped() {
        let mut facts = cluster(1, 0);
        (0..=NOTES_MAX).for_each(|number| lead_with(&mut facts, &format!("gfs:{number}"), 12));
        let notes = &facts.groups.masters.images;
        assert_eq!((notes.len(), notes[0].image.as_str()), (NOTES_MAX, "gfs:1"));
    }
}
