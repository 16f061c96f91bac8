//! A certificate authority in memory that signs any certificate a test needs, valid or not.

use std::net::IpAddr;

use rcgen::{
    BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, SanType,
};

use crate::identity;
use crate::message::Role;
use crate::peer::NodeName;
use crate::tls::LinkPems;

pub(crate) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pub(crate) pem: String,
}

/// The contents of a certificate to issue.
pub(crate) struct Wish {
    pub(crate) uri: Option<String>,
    pub(crate) host: String,
    pub(crate) server: bool,
    pub(crate) years: (i32, i32),
}

impl Wish {
    pub(crate) fn new(name: &str, role: Role) -> Self {
        let name = NodeName::parse(name).unwrap();
        Self {
            uri: Some(identity::uri("test", &name, role)),
            host: name.host().to_owned(),
            server: role == Role::Node,
            years: (2020, 2200),
        }
    }
}

impl Authority {
    pub(crate) fn new() -> Self {
        let key = KeyPair::generate().unwrap();
        let params = ca_params();
        let pem = params.self_signed(&key).unwrap().pem();
        let issuer = Issuer::new(params, key);
        Self { issuer, pem }
    }

    /// Another certificate of this authority, which expires at the start of `year`.
    pub(crate) fn renewed(&self, year: i32) -> String {
        let mut params = ca_params();
        params.not_after = rcgen::date_time_ymd(year, 1, 1);
        params.self_signed(self.issuer.key()).unwrap().pem()
    }

    /// An intermediate authority, whose certificate this one has signed.
    pub(crate) fn intermediate(&self) -> Self {
        let key = KeyPair::generate().unwrap();
        let mut params = ca_params();
        params
            .distinguished_name
            .push(rcgen::DnType::CommonName, "intermediate");
        let pem = params.signed_by(&key, &self.issuer).unwrap().pem();
        let issuer = Issuer::new(params, key);
        Self { issuer, pem }
    }

    pub(crate) fn issue(&self, wish: &Wish) -> LinkPems {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::default();
        let host = match wish.host.parse::<IpAddr>() {
            Ok(ip) => SanType::IpAddress(ip),
            Err(_) => SanType::DnsName(wish.host.clone().try_into().unwrap()),
        };
        params.subject_alt_names.push(host);
        if let Some(uri) = &wish.uri {
            let uri = SanType::URI(uri.clone().try_into().unwrap());
            params.subject_alt_names.push(uri);
        }
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if wish.server {
            let server = ExtendedKeyUsagePurpose::ServerAuth;
            params.extended_key_usages.push(server);
        }
        params.not_before = rcgen::date_time_ymd(wish.years.0, 1, 1);
        params.not_after = rcgen::date_time_ymd(wish.years.1, 1, 1);
        let cert = params.signed_by(&key, &self.issuer).unwrap();
        LinkPems {
            key: key.serialize_pem().into(),
            cert_chain: cert.pem().into(),
            ca_certs: vec![self.pem.clone().into()],
        }
    }
}

fn ca_params() -> CertificateParams {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}
