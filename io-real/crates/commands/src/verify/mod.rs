//! `tigerchat verify`: checks an export, a receipt or a data file offline.
//!
//! Invariant: the exit code is 0 if everything is intact, 1 if something is not, and 2 if the input cannot be
//! checked. Nothing is reported as intact without being read.

mod receipt;

use std::fs::File;
use std::io::{self, BufRead, BufReader, ErrorKind, Read as _, Seek as _};
use std::os::fd::AsFd as _;
use std::path::Path;
use std::process::ExitCode;

use tigerchat_core::chat::export::{EXPORT_BEGINS, Verified, Verifier, Wrong};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::store::layout::SUPERBLOCK_ZONE;
use tigerchat_core::store::superblock::{OpenError, Superblock};
use tigerchat_core::wire::entry::Digest;
use tigerchat_runtime::crypto::keys::{self, UnlockError};
use tigerchat_runtime::crypto::signing::{
    self, PublicKey, SignatureFileError, Signed, signature_path, signer_of,
};
use tigerchat_runtime::disk;
use tigerchat_runtime::error::{cannot, joined, numbered};
use tigerchat_runtime::input::parse::{self, Chain};
use tigerchat_runtime::input::text::Encoding;
use tigerchat_runtime::object;

use self::receipt::ReceiptError;
use crate::cli::{Inspect, Verify};
use crate::inspect::{self, InspectError};

/// The longest line that is read, in bytes. The largest body fits, however it is escaped.
const LINE_MAX: u64 = 64 << 20;

/// Why verification failed. The caller adds the path.
#[derive(Debug, thiserror::Error)]
pub(crate) enum VerifyError {
    #[error("cannot read: {0}")]
    Unreadable(#[from] io::Error),
    #[error("expected an export from `tigerchat export`, a receipt or a replica's data file, found {0}")]
    UnknownFormat(String),
    /// An export's digest covers its exact bytes.
    #[error(
        "expected an export in UTF-8 without a byte order mark, found {0}: convert it back, or use `tigerchat export \
         --out FILE`"
    )]
    Converted(Encoding),
    #[error("checking a data file needs a regular file, found a pipe")]
    PipedDataFile,
    #[error("--signed-by needs a regular file with its .sig file next to it, found a pipe")]
    PipedSignatures,
    #[error("--chain and --signed-by apply only to exports: a data file has many rooms")]
    ExportFlags,
    #[error(transparent)]
    Receipt(#[from] ReceiptError),
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Unlock(#[from] UnlockError),
    #[error(transparent)]
    DataFile(#[from] InspectError),
    #[error("line {line}: cannot read: {source}")]
    LineUnreadable { line: u64, source: io::Error },
    #[error("line {line}: expected at most {LINE_MAX} bytes, found more")]
    LineTooLong { line: u64 },
    #[error(transparent)]
    Content(#[from] Wrong),
    #[error(transparent)]
    Signatures(#[from] SignatureFileError),
    #[error("expected chain value {expected} at the head, found {found}")]
    Chain { expected: Digest, found: Digest },
    #[error("{}", numbered(ErrorCode::SignatureWrong, format_args!(
        "expected the signatures of {expected} keys, found {} of them: none by {}",
        expected - lacking.len(), joined(lacking, ", "))))]
    Unsigned { expected: usize, lacking: Vec<PublicKey> },
}

impl VerifyError {
    fn exit_code(&self) -> u8 {
        match self {
            Self::Receipt(error) => error.exit_code(),
            Self::Open(OpenError::Damaged)
            | Self::DataFile(_)
            | Self::LineUnreadable { .. }
            | Self::LineTooLong { .. }
            | Self::Content(_)
            | Self::Signatures(_)
            | Self::Chain { .. }
            | Self::Unsigned { .. } => 1,
            Self::Unreadable(_)
            | Self::UnknownFormat(_)
            | Self::Converted(_)
            | Self::PipedDataFile
            | Self::PipedSignatures
            | Self::ExportFlags
            | Self::Open(_)
            | Self::Unlock(_) => 2,
        }
    }
}

pub(crate) fn run(args: &Verify) -> ExitCode {
    match verify(args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("tigerchat: {}: {error}", args.file.display());
            ExitCode::from(error.exit_code())
        }
    }
}

fn verify(args: &Verify) -> Result<(), VerifyError> {
    let is_stdin = args.file == Path::new("-") && !args.file.exists();
    let opened = if is_stdin {
        io::stdin().as_fd().try_clone_to_owned().map(File::from)
    } else {
        File::open(&args.file)
    };
    let mut file = opened?;
    let is_pipe = is_stdin || file.stream_position().is_err();
    let mut start = Vec::new();
    (&mut file).take(SUPERBLOCK_ZONE as u64).read_to_end(&mut start)?;
    if let Some(found) = receipt::find(&start) {
        return receipt::check(found, args);
    }
    let is_data_file =
        !matches!(Superblock::open(&start), Err(OpenError::TooShort | OpenError::NotTigerChat));
    if args.config.is_some() || args.export.is_some() || !args.replica_keys.is_empty() {
        return Err(VerifyError::Receipt(match start.starts_with(EXPORT_BEGINS) {
            true => ReceiptError::Flags("an export"),
            false if is_data_file => ReceiptError::Flags("a data file"),
            false => ReceiptError::NotReceipt(receipt::describe(&start)),
        }));
    }
    if start.starts_with(EXPORT_BEGINS) {
        return export(&mut BufReader::new(start.as_slice().chain(file)), is_pipe, args);
    }
    match Superblock::open(&start) {
        Ok(_) if is_pipe => Err(VerifyError::PipedDataFile),
        Ok(_) => data_file(args),
        Err(OpenError::TooShort | OpenError::NotTigerChat) => {
            check_encoding(&start).and(Err(VerifyError::UnknownFormat(receipt::describe(&start))))
        }
        Err(error) => Err(error.into()),
    }
}

fn check_encoding(start: &[u8]) -> Result<(), VerifyError> {
    match Encoding::detect(start).0 {
        Encoding::Utf8 => Ok(()),
        other => Err(VerifyError::Converted(other)),
    }
}

fn export(text: &mut dyn BufRead, is_pipe: bool, args: &Verify) -> Result<(), VerifyError> {
    let signatures_unknown = is_pipe && !signature_path(&args.file).exists();
    if signatures_unknown && !args.signed_by.is_empty() {
        return Err(VerifyError::PipedSignatures);
    }
    let verified = lines(text, |_| {})?;
    let signers = verified.as_ref().map_or(Ok(Vec::new()), |verified| signers(&args.file, verified))?;
    let mismatch = verified.as_ref().ok().and_then(|verified| mismatch(verified, &signers, args));
    match &verified {
        Ok(verified) => show(verified, &signers, mismatch.as_ref(), signatures_unknown, args),
        Err(Wrong { line, what, expected, found }) if args.json => {
            let row =
                object!({"whole": false, "line": line, "what": what, "expected": expected, "found": found});
            println!("{row}");
        }
        Err(_) => {}
    }
    verified?;
    mismatch.map_or(Ok(()), Err)
}

/// Compares an intact export with `--chain` and `--signed-by`.
fn mismatch(verified: &Verified, signers: &[PublicKey], args: &Verify) -> Option<VerifyError> {
    if let Some(Chain(expected)) = args.chain.filter(|chain| chain.0 != verified.chain) {
        return Some(VerifyError::Chain { expected, found: verified.chain });
    }
    let lacking: Vec<PublicKey> =
        args.signed_by.iter().filter(|key| !signers.contains(key)).copied().collect();
    (!lacking.is_empty()).then_some(VerifyError::Unsigned { expected: args.signed_by.len(), lacking })
}

/// The distinct keys that signed an export. Every signature in the file must be valid.
fn signers(export: &Path, verified: &Verified) -> Result<Vec<PublicKey>, SignatureFileError> {
    let path = signature_path(export);
    let content = match std::fs::read(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        read => read.map_err(cannot("read", &path))?,
    };
    let text = signing::decode(&path, &content)?;
    let mut signers = Vec::new();
    for (number, line) in parse::lines(&text) {
        let signer = signer_of(line, Signed::Room(verified)).map_err(|source| SignatureFileError::Line {
            path: path.clone(),
            line: number,
            source,
        })?;
        if !signers.contains(&signer) {
            signers.push(signer);
        }
    }
    Ok(signers)
}

/// Verifies an export, and returns its summary.
pub(crate) fn exported(path: &Path) -> Result<Verified, VerifyError> {
    // Not a pipe, which has no place for the signature file.
    let mut file = BufReader::new(disk::open_read_only(path)?);
    check_encoding(file.fill_buf()?)?;
    Ok(lines(&mut file, |_| {})??)
}

/// `see` gets each line that is valid so far.
fn lines(file: &mut dyn BufRead, mut see: impl FnMut(&[u8])) -> Result<Result<Verified, Wrong>, VerifyError> {
    let (mut verifier, mut line) = (Verifier::default(), Vec::new());
    loop {
        line.clear();
        let read = file.take(LINE_MAX).read_until(b'\n', &mut line);
        let number = verifier.line_number();
        match read.map_err(|source| VerifyError::LineUnreadable { line: number, source })? {
            0 => return Ok(verifier.finish()),
            _ if line.len() as u64 == LINE_MAX && line.last() != Some(&b'\n') => {
                return Err(VerifyError::LineTooLong { line: number });
            }
            _ => {}
        }
        if let Err(wrong) = verifier.line(&line) {
            return Ok(Err(wrong));
        }
        see(&line);
    }
}

fn show(
    verified: &Verified,
    signers: &[PublicKey],
    mismatch: Option<&VerifyError>,
    signatures_unknown: bool,
    args: &Verify,
) {
    let Verified { head, count, erased, chain, unproven, time, sha256 } = verified;
    if args.json {
        let signed_by: Vec<String> = signers.iter().map(PublicKey::to_string).collect();
        let row = object!({"whole": mismatch.is_none(), "what": mismatch.map(ToString::to_string), "cluster": head.cluster.to_string(), "shard": head.shard.0,
            "tenant": head.tenant.0, "room": head.room, "epoch": head.epoch.to_string(), "first": head.first,
            "head": head.head, "count": count, "erased": erased, "unproven": unproven, "op": head.op,
            "anchor": head.anchor.to_string(), "chain": chain.to_string(), "time": time.to_string(),
            "sha256": sha256.to_string(), "signed_by": signed_by});
        println!("{row}");
        return;
    }
    if mismatch.is_some() {
        return;
    }
    println!(
        "intact: room {} of cluster {}, messages {}..={}, {count} in total, {erased} erased",
        head.room, head.cluster, head.first, head.head
    );
    let last = if *count == 0 {
        String::new()
    } else {
        format!(", last message at Unix time {}", time / 1_000_000_000)
    };
    println!("as of op {}{last}", head.op);
    if signatures_unknown {
        println!("chain {chain}; signatures are not checked when the export comes through a pipe");
    } else if signers.is_empty() {
        println!(
            "chain {chain}; not signed: compare the chain value with what a client, an edge or `inspect` shows"
        );
    } else {
        println!("chain {chain}, signed by {} keys: {}", signers.len(), joined(signers, ", "));
        if args.signed_by.is_empty() {
            println!("these keys were not checked against any that you trust: name those with --signed-by");
        }
    }
    if *unproven > 0 {
        println!("the last {unproven} messages were not known to be committed when they were exported");
    }
}

/// Runs the checks of `inspect --verify`.
fn data_file(args: &Verify) -> Result<(), VerifyError> {
    if args.chain.is_some() || !args.signed_by.is_empty() {
        return Err(VerifyError::ExportFlags);
    }
    // A missing or wrong key means that the file cannot be checked, not that it is damaged.
    keys::of_file(&File::open(&args.file)?, args.key.as_deref())?;
    let inspected =
        Inspect { file: args.file.clone(), log: false, verify: true, key: args.key.clone(), json: args.json };
    Ok(inspect::inspect(&inspected)?)
}
