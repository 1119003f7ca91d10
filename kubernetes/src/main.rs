//! The program `gfs-kube`.

fn main() {}
