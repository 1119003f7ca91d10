//! Tells the kubelet who the driver is. Other drivers leave the registration to a sidecar.

use tokio::sync::mpsc;
use tonic::{Request, Response, Status};

use crate::node::directories::Directories;
use crate::node::messages::csi::{self, identity_server};
use crate::node::messages::registration::{self, registration_server::Registration};

#[derive(Clone, Debug)]
pub(super) struct Identity {
    directories: Directories,
    refusals: mpsc::Sender<String>,
}

impl Identity {
    /// The receiver gets the kubelet's reason if that refuses the driver.
    pub(super) fn new(directories: Directories) -> (Self, mpsc::Receiver<String>) {
        let (refusals, receiver) = mpsc::channel(1);
        (Self { directories, refusals }, receiver)
    }
}

#[tonic::async_trait]
impl Registration for Identity {
    async fn get_info(
        &self,
        _: Request<registration::InfoRequest>,
    ) -> Result<Response<registration::PluginInfo>, Status> {
        Ok(Response::new(registration::PluginInfo {
            r#type: "CSIPlugin".to_owned(),
            name: self.directories.driver.clone(),
            endpoint: self.directories.driver_socket().display().to_string(),
            supported_versions: vec!["1.0.0".to_owned()],
        }))
    }

    async fn notify_registration_status(
        &self,
        request: Request<registration::RegistrationStatus>,
    ) -> Result<Response<registration::RegistrationStatusResponse>, Status> {
        let status = request.into_inner();
        if status.plugin_registered {
            tracing::info!(driver = self.directories.driver, "registered with the kubelet");
        } else {
            self.refusals.try_send(status.error).ok();
        }
        Ok(Response::new(registration::RegistrationStatusResponse {}))
    }
}

#[tonic::async_trait]
impl identity_server::Identity for Identity {
    async fn get_plugin_info(
        &self,
        _: Request<csi::GetPluginInfoRequest>,
    ) -> Result<Response<csi::GetPluginInfoResponse>, Status> {
        Ok(Response::new(csi::GetPluginInfoResponse {
            name: self.directories.driver.clone(),
            vendor_version: env!("CARGO_PKG_VERSION").to_owned(),
        }))
    }

    async fn get_plugin_capabilities(
        &self,
        _: Request<csi::GetPluginCapabilitiesRequest>,
    ) -> Result<Response<csi::GetPluginCapabilitiesResponse>, Status> {
        Ok(Response::new(csi::GetPluginCapabilitiesResponse {}))
    }

    async fn probe(&self, _: Request<csi::ProbeRequest>) -> Result<Response<csi::ProbeResponse>, Status> {
        Ok(Response::new(csi::ProbeResponse {}))
    }
}
