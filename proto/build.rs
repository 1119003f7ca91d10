//! Compiles the .proto files with protox, so that no `protoc` is needed.

/// Messages that the SDK returns as they are. Programs can't build or match them whole, so they can get new fields.
const SHOWN_TO_PROGRAMS: &[&str] = &[
    "CheckStatus",
    "StateComparison",
    "ClusterOverview",
    "Finding",
    "FindingChange",
    "MasterOverview",
    "ChunkserverOverview",
    "DoorOverview",
    "BackgroundTask",
    "TrafficPoint",
    "TrafficCurve",
    "TrailNote",
    "TimeSpent",
    "Explanation",
    "ExplainedChunk",
    "ExplainedReplica",
    "ExplainedServer",
    "ProcessReport",
];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let files = [
        "proto/common.proto",
        "proto/master.proto",
        "proto/files.proto",
        "proto/drafts.proto",
        "proto/claims.proto",
        "proto/servers.proto",
        "proto/masters.proto",
        "proto/chunkserver.proto",
        "proto/diagnosis.proto",
        "proto/raft.proto",
        "proto/policy.proto",
        "proto/access.proto",
        "proto/checks.proto",
        "proto/insight.proto",
        "proto/trails.proto",
    ];
    for file in files {
        println!("cargo::rerun-if-changed={file}");
    }
    let descriptors = protox::compile(files, ["proto"])?;
    let services = descriptors.file.iter().flat_map(|file| &file.service);
    let methods =
        services.flat_map(|service| service.method.iter().map(|method| (service.name(), method.name())));
    let path = std::path::Path::new(&std::env::var("OUT_DIR")?).join("methods.rs");
    std::fs::write(path, method_enum(&methods.collect::<Vec<_>>()))?;
    let mut builder = tonic_prost_build::configure().bytes(".").skip_debug([".gfs.v1.Pass"]);
    for message in SHOWN_TO_PROGRAMS {
        builder = builder.message_attribute(format!(".gfs.v1.{message}"), "#[non_exhaustive]");
    }
    builder.compile_fds(descriptors)?;
    Ok(())
}

/// The source of the enum `Method`, with a variant for each pair of service and call.
fn method_enum(methods: &[(&str, &str)]) -> String {
    let lines = |line: fn(&str, &str) -> String| -> String {
        methods.iter().map(|(service, call)| line(service, call)).collect()
    };
    let variants = lines(|service, call| format!("{service}{call},"));
    let all = lines(|service, call| format!("Self::{service}{call},"));
    let names = lines(|service, call| format!("Self::{service}{call} => \"{service}/{call}\","));
    let paths =
        lines(|service, call| format!("\"/gfs.v1.{service}/{call}\" => Some(Self::{service}{call}),"));
    format!(
        "/// A call of a service.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Method {{ {variants} }}
        impl Method {{
            pub const ALL: &[Self] = &[{all}];
            /// As in `Files/Look`.
            pub fn name(self) -> &'static str {{ match self {{ {names} }} }}
            pub fn from_path(path: &str) -> Option<Self> {{ match path {{ {paths} _ => None }} }}
        }}"
    )
}
