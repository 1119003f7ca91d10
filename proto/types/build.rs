//! Compiles the .proto files with protox, so that no `protoc` is needed.

/// A link to `proto/proto`, so that `cargo package` and `cargo vendor` take the files along.
const FOLDER: &str = "proto";

/// Messages that the SDK returns as they are. Programs can't build or match them whole, so they can get new fields.
const SHOWN_TO_PROGRAMS: &[&str] = &[
    "CheckStatus",
    "StateComparison",
    "ClusterOverview",
    "CodingEstimate",
    "CodingOverview",
    "CodingWait",
    "SpaceUsage",
    "SpaceHolder",
    "Finding",
    "FindingChange",
    "MasterOverview",
    "ChunkserverOverview",
    "DoorOverview",
    "VolumeOverview",
    "BackgroundTask",
    "ServerTasks",
    "TrafficPoint",
    "TrafficCurve",
    "TrailNote",
    "TimeSpent",
    "Explanation",
    "ExplainedChunk",
    "ExplainedReplica",
    "ExplainedServer",
    "ProcessReport",
    "LockList",
    "ListedLock",
];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let files = [
        "common.proto",
        "master.proto",
        "files.proto",
        "drafts.proto",
        "claims.proto",
        "locks.proto",
        "servers.proto",
        "masters.proto",
        "chunkserver.proto",
        "shards.proto",
        "diagnosis.proto",
        "call_log.proto",
        "raft.proto",
        "policy.proto",
        "access.proto",
        "checks.proto",
        "insight.proto",
        "trails.proto",
        "versions.proto",
        "volumes.proto",
        "events.proto",
        "sharing.proto",
    ];
    for file in files {
        println!("cargo::rerun-if-changed={FOLDER}/{file}");
    }
    let descriptors = protox::compile(files, [FOLDER])?;
    let services = descriptors.file.iter().flat_map(|file| &file.service);
    let methods =
        services.flat_map(|service| service.method.iter().map(|method| (service.name(), method.name())));
    let path = std::path::Path::new(&std::env::var("OUT_DIR")?).join("methods.rs");
    std::fs::write(path, method_enum(&methods.collect::<Vec<_>>()))?;
    let messages = descriptors.file.iter().flat_map(|file| &file.message_type).map(|message| {
        let fields = message.field.iter().filter_map(|field| {
            let shape = shape_of(field.r#type().as_str_name(), field.type_name())?;
            let is_list = field.label().as_str_name() == "LABEL_REPEATED";
            Some(format!(
                "Field {{ number: {}, name: {:?}, shape: {shape}, is_list: {is_list} }},",
                field.number(),
                field.name()
            ))
        });
        format!("{:?} => &[{}],\n", message.name(), fields.collect::<String>())
    });
    let values = descriptors.file.iter().flat_map(|file| &file.enum_type).flat_map(|list| {
        list.value
            .iter()
            .map(|value| format!("({:?}, {}) => Some({:?}),\n", list.name(), value.number(), value.name()))
    });
    let calls = descriptors.file.iter().flat_map(|file| &file.service).flat_map(|service| {
        service.method.iter().map(|method| {
            let types = [method.input_type(), method.output_type()].map(short_name);
            format!("\"{}/{}\" => Some({types:?}),\n", service.name(), method.name())
        })
    });
    let path = std::path::Path::new(&std::env::var("OUT_DIR")?).join("schema.rs");
    std::fs::write(
        path,
        schema(&messages.collect::<String>(), &values.collect::<String>(), &calls.collect::<String>()),
    )?;
    let mut builder = tonic_prost_build::configure().bytes(".").skip_debug([".gfs.v1.Pass"]);
    for message in SHOWN_TO_PROGRAMS {
        builder = builder.message_attribute(format!(".gfs.v1.{message}"), "#[non_exhaustive]");
    }
    builder.compile_fds(descriptors)?;
    let path = std::path::Path::new(&std::env::var("OUT_DIR")?).join("gfs.v1.rs");
    std::fs::write(&path, with_shared_unary_calls(&std::fs::read_to_string(&path)?))?;
    Ok(())
}

/// Makes the generated clients and servers use `src/wire/unary.rs`.
fn with_shared_unary_calls(generated: &str) -> String {
    const SERVE: &str = "let settings = crate::wire::unary::ServerSettings {
            accept_compression_encodings, send_compression_encodings, max_decoding_message_size, max_encoding_message_size
        };
        let res = crate::wire::unary::serve(method, req, settings, codec)";
    const NEW_SERVER: &str = "let mut grpc = tonic::server::Grpc::new(codec)";
    let generated = generated.replace("self.inner.unary(", "crate::wire::unary::call(&mut self.inner, ");
    let mut parts = generated.split(NEW_SERVER);
    let head = parts.next().unwrap_or_default().to_owned();
    parts.fold(head, |text, part| match part.split_once("let res = grpc.unary(method, req)") {
        Some((_, rest)) => text + SERVE + rest,
        None => text + NEW_SERVER + part,
    })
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

fn short_name(type_name: &str) -> &str {
    type_name.trim_start_matches(".gfs.v1.")
}

/// The `Shape` of a field in `src/wire/schema.rs`; `None` if the call log leaves the field out.
fn shape_of(kind: &str, type_name: &str) -> Option<String> {
    let shape = match kind {
        "TYPE_MESSAGE" => return Some(format!("Shape::Message({:?})", short_name(type_name))),
        "TYPE_ENUM" => return Some(format!("Shape::Enum({:?})", short_name(type_name))),
        "TYPE_UINT32" | "TYPE_UINT64" => "Unsigned",
        "TYPE_SINT32" | "TYPE_SINT64" => "Signed",
        "TYPE_FIXED64" => "TraceId",
        "TYPE_BOOL" => "Switch",
        "TYPE_STRING" => "Text",
        "TYPE_BYTES" => "Bytes",
        _ => return None,
    };
    Some(format!("Shape::{shape}"))
}

/// The source of the functions that describe all messages, from the arms of their matches.
fn schema(messages: &str, values: &str, calls: &str) -> String {
    format!(
        "pub fn fields_of(message: &str) -> &'static [Field] {{ match message {{ {messages} _ => &[] }} }}
        pub fn name_of_value(list: &str, value: u64) -> Option<&'static str> {{ match (list, value) {{ {values} _ => None }} }}
        pub fn messages_of(call: &str) -> Option<[&'static str; 2]> {{ match call {{ {calls} _ => None }} }}"
    )
}
