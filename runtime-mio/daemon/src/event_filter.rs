//! The filters that event handlers and RPC streams share, such as `member-join` or `user:deploy`
//! (cli.md 4.1, rpc.md 6.2).

use villein_core::MemberEventKind;

/// Kinds of events that a filter can select.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// Every event.
    Any,
    /// Membership changes of one kind.
    Members(MemberEventKind),
    /// User events.
    User,
    /// Queries.
    Query,
}

impl EventKind {
    /// All kinds.
    pub const ALL: [Self; 8] = [
        Self::Any,
        Self::Members(MemberEventKind::Join),
        Self::Members(MemberEventKind::Leave),
        Self::Members(MemberEventKind::Failed),
        Self::Members(MemberEventKind::Update),
        Self::Members(MemberEventKind::Reap),
        Self::User,
        Self::Query,
    ];

    /// Returns the keyword of this kind in a filter.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Any => "*",
            Self::Members(MemberEventKind::Join) => "member-join",
            Self::Members(MemberEventKind::Leave) => "member-leave",
            Self::Members(MemberEventKind::Failed) => "member-failed",
            Self::Members(MemberEventKind::Update) => "member-update",
            Self::Members(MemberEventKind::Reap) => "member-reap",
            Self::User => "user",
            Self::Query => "query",
        }
    }

    /// Parses one filter. Returns its kind, and the name of its user event or query, which is empty
    /// for all names. That name need not be UTF-8.
    pub(crate) fn parse_filter(filter: &[u8]) -> Option<(Self, &[u8])> {
        Self::ALL.into_iter().find_map(|kind| {
            match (kind, filter.strip_prefix(kind.as_str().as_bytes())?) {
                (_, []) => Some((kind, &[][..])),
                (Self::User | Self::Query, [b':', name @ ..]) => Some((kind, name)),
                _ => None,
            }
        })
    }
}
