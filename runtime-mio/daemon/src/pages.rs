//! The pages of the HTTP server: `/metrics`, `/healthz`, `/readyz`, `/members`, and `/`, which
//! lists them.

use serde_json::Value;

use crate::http::Page;
use crate::measure::Metrics;
use crate::parts::Context;
use crate::ready::Readiness;
use crate::rpc::views::{member_json, members};

/// The page `/`. Many health checks request it unless they are given a path.
const INDEX: &str = "/metrics  metrics for Prometheus\n\
                     /healthz  status 200 if the agent works\n\
                     /readyz   status 200 if the agent has joined its cluster\n\
                     /members  the member list as JSON\n";
/// Content type of Prometheus' text format.
const EXPOSITION: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Returns the page of a path, or `None` if there is none.
pub(super) fn page(
    path: &str,
    context: &Context<'_>,
    readiness: &mut Readiness,
    metrics: &mut Metrics,
) -> Option<Page> {
    let (is_well, content_type, body) = match path {
        "/" => (true, "text/plain", INDEX.to_owned()),
        "/metrics" => (true, EXPOSITION, metrics.page(context)),
        // Only a running poll loop gets here.
        "/healthz" => (true, "text/plain", "ok\n".to_owned()),
        "/readyz" => {
            let (is_ready, status) = readiness.status(context);
            (is_ready, "text/plain", status + "\n")
        }
        "/members" => {
            let members = members(context.node).map(|member| member_json(&member));
            let body = Value::from_iter([("members", Value::from_iter(members))]);
            (true, "application/json", format!("{body}\n"))
        }
        _ => return None,
    };
    Some(Page {
        is_well,
        content_type,
        body,
    })
}
