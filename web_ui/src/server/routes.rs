//! Passes each admitted request to its screen, action or transfer.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use gfs_client::fs::{Admin, Span};
use gfs_proto::disk::ServerDisks;
use gfs_proto::front_page::Viewed;
use gfs_proto::overview::{ClusterOverview, FindingChange, Light, TrafficCurve};
use gfs_proto::trace::Timing;
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::http::request::Parts;
use hyper::{Method, Response, StatusCode};
use maud::Html;
use tokio::time::timeout;

use super::Page;
use super::connections::Connection;
use super::transfer::{self, Body, Purpose, whole_body};
use crate::actions::{self, Answer};
use crate::address::Fields;
use crate::context::{Context, Sharing};
use crate::look::layout::Frame;
use crate::look::values::ms_of;
use crate::shell::{Content, Failure, Shell};
use crate::viewer::{Screen, Viewer};
use crate::{cluster, responses, screens};

/// How long a screen waits for what only its frame needs: the user's identity, and the number of failing health checks.
const FRAME_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a screen or a dialog waits for its lookups. The script gives up after ten seconds.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(7);
/// The largest form: a hundred long paths for a key.
const FORM_BYTES_MAX: usize = 1 << 20;
/// How long a transfer waits for the other transfers of its browser, as those of a selection do.
const TURN_TIMEOUT: Duration = Duration::from_secs(300);
const NO_TURN: &str = "Too many of your uploads and downloads are running. Try again when one has finished.";

struct ThroughSdk {
    admin: Admin,
    shell: Arc<dyn Shell>,
}

impl Viewed for ThroughSdk {
    fn overview(&self) -> BoxFuture<'_, gfs_proto::Result<ClusterOverview>> {
        async move {
            let mut overview = self.admin.overview().await?;
            if let [finding] = &mut overview.findings[..]
                && finding.is(Light::NoLeader)
                && let Some(advice) = self.shell.quorum_advice().await
            {
                // The finding's own advice has the rest.
                let missing = advice.split(". ").next().unwrap_or_default();
                finding.text = format!("There is no leader, because {missing}.");
            }
            Ok(overview)
        }
        .boxed()
    }
    fn traffic(&self, day: bool) -> BoxFuture<'_, gfs_proto::Result<TrafficCurve>> {
        self.admin.traffic(if day { Span::Day } else { Span::Hour }).err_into().boxed()
    }
    fn finding_changes(&self, age: Duration) -> BoxFuture<'_, gfs_proto::Result<Vec<FindingChange>>> {
        self.admin.finding_changes(age).err_into().boxed()
    }
    fn disks(&self) -> BoxFuture<'_, gfs_proto::Result<Vec<ServerDisks>>> {
        self.admin.list_disks().err_into().boxed()
    }
}

async fn in_time(
    context: &Context<'_>,
    lookups: BoxFuture<'_, Result<Html, Failure>>,
) -> Result<Html, Failure> {
    if let Ok(answer) = timeout(LOOKUP_TIMEOUT, lookups).await {
        return answer;
    }
    let overview = timeout(FRAME_TIMEOUT, context.fs.admin().overview()).await.ok().and_then(Result::ok);
    let volumes = overview.iter().flat_map(|overview| &overview.volumes);
    let silent: Vec<&str> =
        volumes.filter(|volume| volume.leader.is_empty()).map(|volume| &*volume.path).collect();
    let next = "are unavailable meanwhile, but not deleted. The overview says what to do.";
    Err(Failure::new(match &silent[..] {
        [] => "The cluster does not answer. The overview page may say why.".to_owned(),
        [one] => format!("The volume {one} does not answer. Its files {next}"),
        several => format!("The volumes {} don't answer. Their files {next}", several.join(", ")),
    }))
}

fn refusal(status: StatusCode, text: &str) -> Response<String> {
    responses::html(status, actions::refusal(&Failure::new(text)))
}

async fn read_form(body: Incoming) -> Option<Fields> {
    let form =
        timeout(transfer::SILENCE_MAX, Limited::new(body, FORM_BYTES_MAX).collect()).await.ok()?.ok()?;
    Some(Fields::parse(&form.to_bytes()))
}

impl Page {
    pub(super) async fn route(
        self: Arc<Self>,
        request: &Parts,
        body: Incoming,
        connection: &Connection,
    ) -> Response<Body> {
        let path = match self.guard.admit(request) {
            Ok(path) => path,
            Err(answer) => return answer.map(whole_body),
        };
        connection.keep();
        let query = Fields::of_query(&request.uri);
        let response = match (&request.method, path) {
            (&Method::GET, "") if !self.account.viewer.has(Screen::Overview) => responses::redirect("files"),
            (&Method::GET, "") => self.show_cluster(Screen::Overview, &query).boxed().await,
            (&Method::GET, "servers") => self.show_cluster(Screen::Servers, &query).boxed().await,
            (&Method::GET, "disks") => self.show_cluster(Screen::Disks, &query).boxed().await,
            (&Method::GET, _) if let Some(asset) = responses::asset(path) => asset,
            _ if self.account.viewer == Viewer::Wall => {
                responses::text(StatusCode::FORBIDDEN, "This web UI is read-only.")
            }
            (&Method::GET | &Method::HEAD, "download" | "image") => {
                let purpose = if path == "image" { Purpose::Image } else { Purpose::Download };
                return self.send_file(request, &query, purpose, connection).boxed().await;
            }
            (&Method::GET, "ask" | "preview") => self.ask(path, &query).await,
            (&Method::GET, _) if let Some(screen) = screens::screen_at(path) => {
                self.show(screen, path, &query).await
            }
            // A proxy refuses the long address that a selection would need.
            (&Method::POST, "ask" | "preview" | "act") => match read_form(body).await {
                Some(fields) if path == "act" => self.act(fields, None).await,
                Some(fields) => self.ask(path, &fields).await,
                None => refusal(StatusCode::BAD_REQUEST, "The form is incomplete, or too large."),
            },
            (&Method::POST, "upload") => self.receive_file(request, query, body, connection).await,
            _ => responses::text(StatusCode::NOT_FOUND, "The web UI has no such address."),
        };
        response.map(whole_body)
    }

    fn context(&self) -> Context<'_> {
        Context {
            fs: &self.account.fs,
            shell: &*self.account.shell,
            sharing: self.links_at.as_ref().map(|url| url as &dyn Sharing),
            viewer: self.viewer.lock().clone(),
            buckets: &self.config.buckets,
            now_ms: ms_of(SystemTime::now()),
        }
    }

    /// Asks who the user is, for the next screen: the cluster may have been secured meanwhile.
    async fn refresh_identity(&self) {
        if matches!(self.account.viewer, Viewer::Client(_))
            && let Ok(Ok(identity)) = timeout(FRAME_TIMEOUT, self.account.fs.identity()).await
        {
            *self.viewer.lock() = Viewer::Client(identity);
        }
    }

    async fn show_cluster(&self, screen: Screen, query: &Fields) -> Response<String> {
        let cluster = ThroughSdk { admin: self.account.fs.admin(), shell: self.account.shell.clone() };
        let viewer = self.context().viewer;
        let (document, ()) =
            tokio::join!(cluster::show(&cluster, &viewer, screen, query), self.refresh_identity());
        responses::html(StatusCode::OK, document)
    }

    async fn show(&self, screen: Screen, path: &str, query: &Fields) -> Response<String> {
        let (context, admin) = (self.context(), self.account.fs.admin());
        let overview =
            async { if context.viewer.has(Screen::Overview) { admin.overview().await.ok() } else { None } };
        let (content, overview, ()) = tokio::join!(
            in_time(&context, screens::show(&context, screen, path, query).boxed()),
            timeout(FRAME_TIMEOUT, overview),
            self.refresh_identity()
        );
        let overview = overview.ok().flatten();
        let content = content.unwrap_or_else(|failure| screens::failed(screen, &failure));
        let frame = Frame { viewer: &context.viewer, screen, overview: overview.as_ref() };
        responses::html(StatusCode::OK, frame.around(content))
    }

    async fn ask(&self, path: &str, fields: &Fields) -> Response<String> {
        let context = self.context();
        let dialog = match path {
            "preview" => in_time(&context, actions::preview(&context, fields).boxed()).await,
            _ => in_time(&context, actions::ask(&context, fields, &self.guard.new_form_key()).boxed()).await,
        };
        responses::html(StatusCode::OK, dialog.unwrap_or_else(|failure| actions::refusal(&failure)))
    }

    async fn send_file(
        &self,
        request: &Parts,
        query: &Fields,
        purpose: Purpose,
        connection: &Connection,
    ) -> Response<Body> {
        let Some(turn) = self.transfers.wait(&connection.receiver, TURN_TIMEOUT).await else {
            return responses::busy(NO_TURN).map(whole_body);
        };
        if let Err(failure) = self.account.shell.check_reach(query.text("path")).await {
            return responses::text(StatusCode::FORBIDDEN, &failure.text).map(whole_body);
        }
        let sent = transfer::send_file(&self.account.fs, request, query, purpose, turn).await;
        sent.unwrap_or_else(|(status, failure)| responses::text(status, &failure.text).map(whole_body))
    }

    async fn receive_file(
        self: Arc<Self>,
        request: &Parts,
        fields: Fields,
        body: Incoming,
        connection: &Connection,
    ) -> Response<String> {
        let Ok(length) = responses::header_of(request, "content-length").parse() else {
            return refusal(StatusCode::LENGTH_REQUIRED, "An upload needs a Content-Length header.");
        };
        let Some(_turn) = self.transfers.wait(&connection.receiver, TURN_TIMEOUT).await else {
            return responses::busy(NO_TURN);
        };
        let (content, feed) = transfer::receive(body, length);
        tokio::join!(self.act(fields, Some(content)), feed).0
    }

    /// Runs an action in a task of its own, so that it ends properly even if the browser leaves.
    async fn act(self: Arc<Self>, fields: Fields, content: Option<Content>) -> Response<String> {
        if !self.guard.take_form_key(fields.text("key")) {
            return refusal(
                StatusCode::CONFLICT,
                "This form was sent already, or is too old. Check whether the change that you asked for was made.",
            );
        }
        let action = self.actions.clone().spawn(Timing::of_operation("page").scope(async move {
            actions::run(&self.context(), &fields, content, || self.guard.new_form_key()).boxed().await
        }));
        match action.await {
            Ok(Answer::Done(answer)) => responses::html(StatusCode::OK, answer),
            Ok(Answer::Refused(answer)) => responses::html(StatusCode::UNPROCESSABLE_ENTITY, answer),
            Err(error) => responses::html(
                StatusCode::INTERNAL_SERVER_ERROR,
                actions::unknown_outcome(&Failure::new(error.to_string())),
            ),
        }
    }
}
