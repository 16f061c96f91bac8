//! The revocation list (CRL) of an authority. It follows the certificate in `ca.pem`, so that one
//! file tells a node whom to trust.

use std::path::Path;
use std::time::SystemTime;

use proto::tls::Revoked;
use rcgen::{CertificateRevocationListParams, KeyIdMethod, RevokedCertParams};
use x509_parser::prelude::{CertificateRevocationList, FromDer as _};

use super::{
    APP_CA_FILE, Authority, CA_CERT_FILE, CA_DAYS, CLOCK_TOLERANCE, CaError, certificate,
    first_certificate, in_days, read, replace, sections, show, unusable,
};

/// Adds the certificate in `file` to the list of the authority in `dir`. Serial numbers follow from
/// keys, so this covers all renewals. Returns false if it was revoked before.
pub fn revoke(dir: &Path, file: &Path) -> Result<bool, CaError> {
    // Two commands at once would each drop the other one's entry.
    let lock = std::fs::File::open(dir).and_then(|dir| dir.lock().map(|()| dir));
    let _lock = lock.map_err(super::failed(dir))?;
    let (authority, ca_file) = (Authority::open(dir)?, dir.join(CA_CERT_FILE));
    let own = certificate(&ca_file, &authority.cert)?;
    let der = first_certificate(file)?;
    let cert = certificate(file, &der)?;
    if der == authority.cert || cert.verify_signature(Some(own.public_key())).is_err() {
        return Err(unusable(
            file,
            format!(
                "not an identity that the authority in {} has issued",
                dir.display()
            ),
        ));
    }
    if authority.revoked.contains(&der) {
        export(dir)?;
        return Ok(false);
    }
    let entry = |serial: &[u8], revocation_time| RevokedCertParams {
        serial_number: serial.to_vec().into(),
        revocation_time,
        reason_code: None,
        invalidity_date: None,
    };
    let this_update = (SystemTime::now() - CLOCK_TOLERANCE).into();
    let mut revoked_certs = vec![entry(cert.raw_serial(), this_update)];
    let mut kept = sections(&ca_file, &authority.text)?;
    kept.retain(
        |section| match CertificateRevocationList::from_der(section.contents()) {
            Ok((_, list)) if list.verify_signature(own.public_key()).is_ok() => {
                revoked_certs.extend(
                    list.iter_revoked_certificates()
                        .map(|it| entry(it.raw_serial(), it.revocation_date.to_datetime())),
                );
                false
            }
            _ => true,
        },
    );
    let list = CertificateRevocationListParams {
        this_update,
        next_update: in_days(CA_DAYS).into(),
        crl_number: (revoked_certs.len() as u64).into(),
        issuing_distribution_point: None,
        revoked_certs,
        key_identifier_method: KeyIdMethod::Sha256,
    };
    replace(
        &ca_file,
        &(show(&kept) + &list.signed_by(&authority.issuer)?.pem()?),
    )?;
    export(dir)?;
    Ok(true)
}

/// Whether the `ca.pem` in `dir` revokes the certificate in `file`.
pub fn is_revoked(dir: &Path, file: &Path) -> Result<bool, CaError> {
    let ca_file = dir.join(CA_CERT_FILE);
    match revoked(&ca_file, &read(&ca_file)?)? {
        Some(list) => Ok(list.contains(&first_certificate(file)?)),
        None => Ok(false),
    }
}

/// Writes [`APP_CA_FILE`] from the `ca.pem` in `dir`. Java reads no file that has a revocation list.
pub fn export(dir: &Path) -> Result<(), CaError> {
    let file = dir.join(CA_CERT_FILE);
    let text = read(&file)?;
    let (mut all, revoked) = (
        sections(&file, &text)?,
        revoked(&file, &text)?.unwrap_or_default(),
    );
    all.retain(|it| it.tag() == "CERTIFICATE" && !revoked.contains(it.contents()));
    replace(&dir.join(APP_CA_FILE), &show(&all))
}

/// The parts of a `ca.pem` that stay when it is updated.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Keep {
    Revocations,
    AuthoritiesAndRevocations,
}

/// Copies the `ca.pem` of one folder into another one. It never undoes a revocation.
pub fn copy_trust(from: &Path, to: &Path, keep: Keep) -> Result<(), CaError> {
    let [from, to] = [from, to].map(|dir| dir.join(CA_CERT_FILE));
    let text = read(&from)?;
    let (mut all, known) = (
        sections(&from, &text)?,
        revoked(&from, &text)?.unwrap_or_default(),
    );
    let old = if to.exists() {
        read(&to)?
    } else {
        String::new()
    };
    for section in sections(&to, &old)? {
        let stays = match revoked(&to, &pem::encode(&section))? {
            Some(list) => !list.is_subset(&known),
            None => keep == Keep::AuthoritiesAndRevocations && !all.contains(&section),
        };
        all.extend(stays.then_some(section));
    }
    replace(&to, &show(&all))
}

pub(super) fn revoked(path: &Path, text: &str) -> Result<Option<Revoked>, CaError> {
    Revoked::read(text.as_bytes()).map_err(|error| unusable(path, error))
}
