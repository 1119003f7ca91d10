//! Compiles the .proto files with protox, so that no `protoc` is needed.

/// Messages with tokens. They must not reach a log.
const WITH_SECRETS: [&str; 3] =
    [".csi.v1.NodeStageVolumeRequest", ".csi.v1.NodePublishVolumeRequest", ".gfs.mounter.v1.StartRequest"];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let files = ["proto/csi.proto", "proto/registration.proto", "proto/mounter.proto"];
    for file in files {
        println!("cargo::rerun-if-changed={file}");
    }
    let descriptors = protox::compile(files, ["proto"])?;
    tonic_prost_build::configure().skip_debug(WITH_SECRETS).compile_fds(descriptors)?;
    Ok(())
}
