//! Why a certificate file or a key file is unusable.

/// No message quotes the file, which may contain a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FileError {
    #[error("the file contains no certificate; choose a .cer, .crt, .pem or .p7b file")]
    NoCertificate,
    #[error(
        "the file contains no private key in PEM format; choose a file with a line such as `-----BEGIN PRIVATE KEY-----`"
    )]
    NoKey,
    #[error("the line `-----END {0}-----` is missing; copy or export the whole file again")]
    Truncated(&'static str),
    #[error("the text after `-----BEGIN {0}-----` is damaged; copy or export the file again")]
    DamagedText(&'static str),
    #[error("a certificate is damaged; copy or export the file again")]
    DamagedCertificate,
    #[error(
        "the private key is password-protected; decrypt it with `openssl pkey -in FILE -out key.pem`"
    )]
    Encrypted,
    #[error(
        "the file is in DER format; convert the private key with `openssl pkey -inform der -in FILE -out key.pem`"
    )]
    DerKey,
    #[error(
        "a PFX file cannot be used here; export a CA without its private key, or convert a server's file with `openssl pkcs12 -in FILE -nodes -out web.pem`"
    )]
    UnexpectedPfx,
    /// One checksum covers the password and the content.
    #[error("wrong password, or the PFX file is damaged")]
    PfxPassword,
    #[error(
        "the PFX file has no private key, or does not link it to a certificate; export it again with the key, or convert it with `openssl pkcs12 -in FILE -nodes -out web.pem`"
    )]
    PfxWithoutKey,
    #[error(
        "the PFX file uses the BER encoding, which is not supported; import it into Windows with an exportable key and export it again, or convert it with `openssl pkcs12 -in FILE -nodes -out web.pem`"
    )]
    BerPfx,
    #[error(
        "the PFX file is damaged, or its encryption is not supported; export it again with a password and AES256-SHA256 or TripleDES-SHA1"
    )]
    UnreadablePfx,
}
