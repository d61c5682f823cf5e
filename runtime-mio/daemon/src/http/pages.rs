//! The pages of the HTTP server: `/metrics`, `/healthz`, `/readyz`, `/members`, and `/`, which
//! lists them.

use crate::context::Context;
use crate::http::Page;
use crate::metrics::collect::Metrics;
use crate::ready::{Readiness, Status};
use crate::rpc::listing::{Extras, Listing};

/// The page `/`. Many health checks request it unless they are given a path.
const INDEX: &str = "/metrics  metrics for Prometheus\n\
                     /healthz  status 200 if the agent works\n\
                     /readyz   status 200 if the agent has joined its cluster\n\
                     /members  the member list as JSON\n";
const PLAIN: &str = "text/plain";
/// Content type of Prometheus' text format.
const EXPOSITION: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Returns the page of a path, or `None` if there is none.
pub(crate) fn page(
    path: &str,
    context: &Context<'_>,
    readiness: &mut Readiness,
    metrics: &mut Metrics,
) -> Option<Page> {
    Some(match path {
        "/" => Page::ok(PLAIN, INDEX.to_owned()),
        "/metrics" => Page::ok(EXPOSITION, metrics.page(context)),
        // The poll loop serves this page, so any response shows that it is running.
        "/healthz" => Page::ok(PLAIN, "ok\n".to_owned()),
        "/readyz" => {
            let status = readiness.status(context);
            let body = format!("{status}\n");
            match status {
                Status::Ready { .. } => Page::ok(PLAIN, body),
                Status::Joining | Status::Leaving => Page::unavailable(PLAIN, body),
            }
        }
        "/members" => {
            let members = context.node.shared_members();
            let listing = Listing::new(&members, Extras::default(), context.node, context.clock);
            Page::ok("application/json", listing.json())
        }
        _ => return None,
    })
}
