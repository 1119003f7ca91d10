//! Status, health checks, metrics, alerts and tracing.

pub(crate) mod diagnosis;
pub(crate) mod health_checks;
pub(crate) mod metrics;
pub(crate) mod slow_requests;
pub(crate) mod status;
pub(crate) mod traces;
