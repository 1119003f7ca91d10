//! The setting of a directory that says which chunks below it are erasure coded. Stored from cluster version 20 on.

use std::fmt;

use gfs_proto::coding::Code;

use crate::schema::codec::record;

record! {
    #[derive(Copy)]
    pub struct CodingRule {
        /// `None` turns coded chunks back into replicas.
        code: Option<Code>,
        /// A chunk is cold if it has not been written for this long.
        after_ms: u64,
        /// How many lost racks the shards must survive. `None`: as many as the replicas do.
        racks: Option<u32>,
    }
}

impl fmt::Display for CodingRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(code) = self.code else { return f.write_str("none") };
        write!(f, "{code} after_ms={}", self.after_ms)?;
        self.racks.map_or(Ok(()), |racks| write!(f, " racks={racks}"))
    }
}
