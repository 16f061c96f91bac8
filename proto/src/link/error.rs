//! The reasons why a link fails, each with a sentence for our own log and one for the operator of
//! the other side.

use rustls::{AlertDescription, CertificateError, PeerIncompatible};
use thiserror::Error;

use crate::codec::{DecodeError, kind};
use crate::founding_id::OtherFounding;
use crate::frame::FrameError;
use crate::identity::IdentityError;
use crate::limits::HANDSHAKE_BYTES_MAX;
use crate::message::Role;
use crate::peer::NodeName;
use crate::work::WorkError;

/// Why a link failed. The text says whose fault it is. After an error the link reads no more bytes.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum LinkError {
    /// The first byte does not begin a TLS record.
    #[error("the peer speaks plaintext where TLS is expected (first byte {first:#04x})")]
    Plaintext {
        /// The first byte.
        first: u8,
    },
    /// The peer refused us and gave a reason, in a TLS alert or in a Refuse.
    #[error("the peer refused us: {reason}")]
    Refused {
        /// Its reason.
        reason: String,
    },
    /// The peer shows no certificate.
    #[error("the peer shows no certificate")]
    NoCertificate,
    /// The peer's certificate does not verify.
    #[error("the peer's certificate is refused: {why}")]
    Certificate {
        /// The reason.
        why: String,
    },
    /// The peer's certificate verifies, but has no valid identity in it.
    #[error("the peer's certificate is refused: {0}")]
    Identity(IdentityError),
    /// The peer's certificate does not admit it to an open ring.
    #[error("the peer's certificate is refused: {0}")]
    Work(#[from] WorkError),
    /// Another node answered than the one we dialled.
    #[error("the peer's certificate is for {got}, but {dialled} was dialled")]
    WrongNode {
        /// The node we dialled.
        dialled: NodeName,
        /// The name in the peer's certificate.
        got: NodeName,
    },
    /// The peer we dialled as a node has a client's certificate.
    #[error("the peer {got} was dialled as a node, but its certificate is a client's")]
    NotANode {
        /// The name in the peer's certificate.
        got: NodeName,
    },
    /// The peer belongs to another ring.
    #[error("the peer belongs to ring `{theirs}`, we belong to ring `{ours}`")]
    OtherRing {
        /// Our ring.
        ours: String,
        /// The peer's ring.
        theirs: String,
    },
    /// The peer is a node of a version before 0.4.0.
    #[error("the peer runs a version before 0.4.0: {OLD_NODE_REMEDY}")]
    OldNode,
    /// The peer's ring has the same name but other parameters.
    #[error("the peer's ring has {what} {theirs}, ours has {ours}: all nodes need the same")]
    OtherParams {
        /// The configuration key.
        what: &'static str,
        /// Our value.
        ours: u32,
        /// The peer's value.
        theirs: u32,
    },
    /// The peer has another value of the setting `minority`.
    #[error("the peer has minority = {theirs}, this node has {ours}: all nodes need the same")]
    OtherMinority {
        /// Whether the peer tells that it has never been in a ring.
        is_peer_blank: bool,
        /// Our value.
        ours: &'static str,
        /// The peer's value.
        theirs: &'static str,
    },
    /// The peer has the data of another ring with the same name.
    #[error("the peer is refused: {0}")]
    OtherFounding(#[from] OtherFounding),
    /// The peer has another value of the setting `routing`.
    #[error("the peer has routing = {theirs}, this node has {ours}: all nodes need the same")]
    OtherRouting {
        /// Our value.
        ours: &'static str,
        /// The peer's value.
        theirs: &'static str,
    },
    /// The Hello contradicts the certificate.
    #[error("the peer says it is {said}, but its certificate is for {certified}")]
    HelloMismatch {
        /// Name and role in the Hello.
        said: String,
        /// Name and role in the certificate.
        certified: String,
    },
    /// The peer named no protocol in the TLS handshake (ALPN), or another one.
    #[error("the peer speaks TLS, but not the protocol chordite/1")]
    OtherProtocol,
    /// The peer sent an invalid frame, or speaks another protocol version.
    #[error("{0}")]
    Frame(#[from] FrameError),
    /// The peer sent a Hello or Refuse that cannot be decoded.
    #[error("{0}")]
    Decode(#[from] DecodeError),
    /// The peer sent a message before its Hello, or a second Hello.
    #[error("the peer sent {} at the wrong time", kind::name(*kind))]
    Unexpected {
        /// The kind of the message.
        kind: u8,
    },
    /// A client sent a message that only nodes may send.
    #[error("the peer's client certificate may not send {}", kind::name(*kind))]
    Forbidden {
        /// The kind of the message.
        kind: u8,
    },
    /// The peer sent too many bytes before its Hello.
    #[error("the peer sent more than {HANDSHAKE_BYTES_MAX} bytes before its Hello")]
    HandshakeTooLong,
    /// The peer broke the TLS protocol: bad record, wrong state or unsupported version.
    #[error("the peer broke the TLS protocol: {why}")]
    Tls {
        /// The error text of the TLS library.
        why: String,
    },
    /// The connection ended before both Hellos were exchanged.
    #[error("the peer closed the connection before the Hello exchange was done")]
    ClosedEarly,
    /// The connection ended in the middle of a frame, or without the closing message of TLS.
    #[error("the connection to the peer broke")]
    BrokenOff,
    /// The host of a node name cannot be used as a TLS server name.
    #[error("{name} cannot be dialled: its host is not a valid TLS server name")]
    Undiallable {
        /// The name.
        name: NodeName,
    },
    /// We refused the link ourselves, see `Link::refuse`.
    #[error("we refused the peer: {reason}")]
    RefusedByUs {
        /// The reason we gave.
        reason: String,
    },
}

impl LinkError {
    /// The peer's `minority`, if either side has refused the link because it differs.
    #[must_use]
    pub fn other_minority(&self) -> Option<&'static str> {
        match self {
            Self::OtherMinority { theirs, .. } => Some(theirs),
            Self::Refused { reason } => ["serve", "refuse"]
                .into_iter()
                .find(|theirs| *reason == minority_refusal(theirs)),
            _ => None,
        }
    }

    /// The reason to send in a Refuse, for the operator of the other side. `None` if the peer knows
    /// it already or learns it from a TLS alert.
    pub(super) fn refusal(&self) -> Option<String> {
        let text = match self {
            Self::Refused { .. }
            | Self::NoCertificate
            | Self::Certificate { .. }
            | Self::Tls { .. }
            | Self::Plaintext { .. }
            | Self::ClosedEarly
            | Self::BrokenOff
            | Self::Undiallable { .. } => return None,
            Self::Identity(error) => format!("your certificate is refused: {error}"),
            Self::Work(error) => format!("your certificate is refused: {error}"),
            Self::WrongNode { dialled, got } => {
                format!("{dialled} was dialled, but your certificate is for {got}")
            }
            Self::NotANode { got } => {
                format!("{got} was dialled as a node, but your certificate is a client's")
            }
            Self::OtherRing { ours, theirs } => {
                format!("you belong to ring `{theirs}`, this is ring `{ours}`")
            }
            Self::OtherParams { what, ours, theirs } => {
                format!("your {what} is {theirs}, this ring has {ours}: all nodes need the same")
            }
            Self::OldNode => format!("you run a version before 0.4.0: {OLD_NODE_REMEDY}"),
            Self::OtherMinority { ours, .. } => minority_refusal(ours),
            Self::OtherFounding(error) => error.reversed().to_string(),
            Self::OtherRouting { ours, theirs } => format!(
                "you have routing = {theirs}, this ring has {ours}: all nodes need the same"
            ),
            Self::HelloMismatch { said, certified } => {
                format!("you say you are {said}, but your certificate is for {certified}")
            }
            Self::OtherProtocol => "this node speaks only the protocol chordite/1".to_owned(),
            Self::Frame(FrameError::Version { ours, theirs }) => {
                format!(
                    "protocol version mismatch: you speak {theirs}, this node speaks {ours}; \
                     update the older program, a node by way of 0.4.0"
                )
            }
            Self::Frame(error) => format!("you sent an invalid frame: {error}"),
            Self::Decode(error) => format!("your message is refused: {error}"),
            Self::Unexpected { kind } => format!("you may not send {} here", kind::name(*kind)),
            Self::Forbidden { kind } => {
                let name = kind::name(*kind);
                format!("a client certificate may not send {name}; nodes only")
            }
            Self::HandshakeTooLong => format!("more than {HANDSHAKE_BYTES_MAX} bytes of handshake"),
            Self::RefusedByUs { reason } => reason.clone(),
        };
        Some(text)
    }
}

const OLD_NODE_REMEDY: &str =
    "update all hosts to 0.4.0 first, or stop them all and start this version on each";

/// The reason that a node with this `minority` gives. The dialler recognises it by its text,
/// which is also that of version 0.4.0.
fn minority_refusal(own: &str) -> String {
    let other = if own == "serve" { "refuse" } else { "serve" };
    format!("you have minority = {other}, this ring has {own}: all nodes need the same")
}

/// Turns a TLS error into the reason why the link failed.
impl From<rustls::Error> for LinkError {
    fn from(error: rustls::Error) -> Self {
        let why = tls_reason(&error);
        match error {
            rustls::Error::AlertReceived(_) => Self::Refused { reason: why },
            rustls::Error::NoCertificatesPresented => Self::NoCertificate,
            rustls::Error::InvalidCertificate(_) => Self::Certificate { why },
            rustls::Error::NoApplicationProtocol => Self::OtherProtocol,
            _ => Self::Tls { why },
        }
    }
}

/// A TLS error as a sentence for operators.
pub(crate) fn tls_reason(error: &rustls::Error) -> String {
    match error {
        rustls::Error::AlertReceived(alert) => alert_reason(*alert),
        rustls::Error::InvalidCertificate(error) => certificate_reason(error),
        rustls::Error::PeerIncompatible(
            PeerIncompatible::SupportedVersionsExtensionRequired
            | PeerIncompatible::ServerDoesNotSupportTls12Or13
            | PeerIncompatible::ServerTlsVersionIsDisabledByOurConfig
            | PeerIncompatible::Tls13RequiredForQuic
            | PeerIncompatible::Tls12NotOfferedOrEnabled,
        ) => "it does not offer TLS 1.3".to_owned(),
        other => other.to_string(),
    }
}

fn alert_reason(alert: AlertDescription) -> String {
    use AlertDescription as Alert;
    let text = match alert {
        Alert::CertificateRequired => "it requires a certificate and we showed none",
        Alert::UnknownCA => "our certificate is not signed by a CA it trusts",
        Alert::CertificateExpired => "our certificate has expired or is not valid yet",
        Alert::CertificateRevoked => "our certificate is revoked",
        Alert::BadCertificate => "our certificate is not acceptable to it",
        Alert::UnsupportedCertificate => "our certificate is not for this purpose (key usage)",
        Alert::CertificateUnknown => "it could not accept our certificate",
        Alert::AccessDenied => "it has admission = authority, and takes no proof of work",
        Alert::DecryptError => "the signature of our certificate or handshake does not verify",
        Alert::NoApplicationProtocol => "it does not speak the protocol chordite/1 on this port",
        Alert::ProtocolVersion => "it does not speak TLS 1.3",
        Alert::HandshakeFailure => "no common TLS parameters",
        Alert::UnrecognisedName => "it does not know the host name we dialled",
        other => return format!("TLS alert {other:?}"),
    };
    text.to_owned()
}

fn certificate_reason(error: &CertificateError) -> String {
    let text = match error {
        CertificateError::Expired => "it has expired",
        CertificateError::ExpiredContext { time, not_after } => {
            let since = time.as_secs().saturating_sub(not_after.as_secs());
            return format!("it has expired {} ago", duration(since));
        }
        CertificateError::NotValidYet => "it is not valid yet: check the clocks",
        CertificateError::NotValidYetContext { time, not_before } => {
            let wait = not_before.as_secs().saturating_sub(time.as_secs());
            let wait = duration(wait);
            return format!("it becomes valid only in {wait}: check the clocks");
        }
        CertificateError::UnknownIssuer => "it is not signed by a CA of this ring",
        CertificateError::ApplicationVerificationFailure => {
            "it is for admission = work, but admission = authority is demanded"
        }
        CertificateError::Revoked => "it is revoked",
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "its extended key usage does not allow this side of a connection"
        }
        CertificateError::BadEncoding => "it cannot be parsed",
        other => return other.to_string(),
    };
    text.to_owned()
}

fn duration(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", seconds / 60),
        7200..172_800 => format!("{} h", seconds / 3600),
        _ => format!("{} days", seconds / 86_400),
    }
}

pub(super) fn role_name(role: Role) -> &'static str {
    match role {
        Role::Node => "node",
        Role::Client => "client",
    }
}
