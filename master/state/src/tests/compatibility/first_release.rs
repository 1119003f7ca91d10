//! Below cluster version 2, masters of release 5ff9131 may apply the same log. So this release must write the same rows
//! as release 5ff9131.

use crate::lookup::checksum::hash;
use crate::tests::script::World;

/// Numbers that look random and are the same in every release.
pub(in crate::tests) struct Numbers(pub(in crate::tests) u64);

impl Numbers {
    pub(in crate::tests) fn below(&mut self, limit: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % limit
    }
    pub(in crate::tests) fn path(&mut self) -> String {
        let depth = 1 + self.below(3);
        (0..depth).map(|_| ["/a", "/b", "/c"][usize::try_from(self.below(3)).unwrap()]).collect()
    }
    fn line(&mut self) -> String {
        let (one, other) = (self.path(), self.path());
        let (entry, chunk) = (2 + self.below(60), 1 + self.below(30));
        let (version, small) = (1 + self.below(3), self.below(3));
        match self.below(24) {
            0..=2 => format!("mkdir {one}"),
            3 => format!("mkdir -p {one}"),
            4..=6 => format!("create {one}"),
            7 => format!("rm {one}"),
            8 => format!("rm -r {one}"),
            9 => format!("mv {one} {other}"),
            10 => format!("mv -f {one} {other}"),
            11 => format!("undelete e{entry} {one}"),
            12 => format!("expedite e{entry}"),
            13 => format!("collect {}", 1 + small),
            14..=16 => format!("add e{entry} {small} 1,2 1"),
            17 | 18 => format!("confirm c{chunk} v{version} 500"),
            19 => format!("revoke c{chunk} v{version} 1,2 1,2 1"),
            20 => format!("snapshot {one} {other}"),
            21 => format!("begin {one} {other} 6:{}", 1 + small),
            22 => format!("build e{entry} 2"),
            _ => format!("extend c{chunk}v{version} 700"),
        }
    }
}

#[test]
fn rows_below_version_2_equal_those_of_release_5ff9131() {
    let (mut numbers, mut world) = (Numbers(1), World::with_servers());
    let (mut answers_crc, mut done) = (crc32fast::Hasher::new(), 0);
    for line in ["open 1", "mkdir -p /a/b", "mkdir /b"] {
        world.line(line);
    }
    for step in 0..4000 {
        world.now = step;
        let answer = world.line(&numbers.line());
        done += u32::from(!answer.contains("rejected"));
        answers_crc.update(answer.as_bytes());
    }
    // Release 5ff9131 gets these values from the same lines: number and checksum of the rows, checksum of all
    // answers, number of accepted commands. So the texts of these answers must not change.
    assert_eq!(
        (hash(&world.memory), answers_crc.finalize(), done),
        ((345, 3_909_773_283), 2_765_995_289, 855)
    );
}
