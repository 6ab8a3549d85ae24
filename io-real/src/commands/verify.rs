//! Checks an exported room or a data file, offline.
//!
//! The one law: **the answer is one of three**: all is whole (0), something is not and it is said where (1), or this is
//! nothing that can be checked (2). Nothing that was not looked at is said to be whole.

use std::fs::File;
use std::io::{BufRead, BufReader, ErrorKind, Read as _, Seek as _};
use std::os::fd::AsFd as _;
use std::path::Path;
use std::process::ExitCode;

use serde_json::json;
use tigerchat_core::chat::export::{EXPORT_BEGINS, Verified, Verifier, Wrong};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::store::layout::SUPERBLOCK_ZONE;
use tigerchat_core::store::superblock::{OpenError, Superblock};

use crate::cli::parse::{self, Chain};
use crate::cli::text::Encoding;
use crate::cli::{Inspect, Verify};
use crate::commands::inspect;
use crate::crypto::keys::{self, numbered};
use crate::crypto::signing::{self, PublicKey, Signed, beside, signer_of};
use crate::disk;

/// Longest line that is read: more than the largest body needs, whatever is in it.
const LINE_MAX: u64 = 64 << 20;

const NOT_WHOLE: u8 = 1;
const NOT_OURS: u8 = 2;

/// Why it does not end well, and what it ends with.
type Failed = (u8, String);

pub fn run(args: &Verify) -> ExitCode {
    match look(args) {
        Ok(()) => ExitCode::SUCCESS,
        Err((code, error)) => {
            eprintln!("tigerchat: {}: {error}", args.file.display());
            ExitCode::from(code)
        }
    }
}

fn look(args: &Verify) -> Result<(), Failed> {
    let unreadable = |error| (NOT_OURS, format!("can't be read: {error}"));
    let is_stdin = args.file == Path::new("-") && !args.file.exists();
    let opened = if is_stdin {
        std::io::stdin().as_fd().try_clone_to_owned().map(File::from)
    } else {
        File::open(&args.file)
    };
    let mut file = opened.map_err(unreadable)?;
    let is_pipe = is_stdin || file.stream_position().is_err();
    let mut start = Vec::new();
    (&mut file).take(SUPERBLOCK_ZONE as u64).read_to_end(&mut start).map_err(unreadable)?;
    if start.starts_with(EXPORT_BEGINS) {
        return export(&mut BufReader::new(start.as_slice().chain(file)), is_pipe, args);
    }
    match Superblock::open(&start) {
        Ok(_) if is_pipe => Err((NOT_OURS, "checking a data file needs a regular file, found a pipe".into())),
        Ok(_) => data_file(args),
        Err(error @ OpenError::Damaged) => Err((NOT_WHOLE, error.to_string())),
        Err(
            error @ (OpenError::Version { .. }
            | OpenError::Release(_)
            | OpenError::Key(_)
            | OpenError::Copied),
        ) => Err((NOT_OURS, error.to_string())),
        Err(OpenError::TooShort | OpenError::NotTigerChat) => Err((
            NOT_OURS,
            converted(&start).unwrap_or_else(|| {
                "expected what `tigerchat export` wrote, or a replica's data file; found something else"
                    .into()
            }),
        )),
    }
}

/// Why a text that begins like this is not an export, if its encoding is the cause. An export's digest covers its exact bytes.
fn converted(start: &[u8]) -> Option<String> {
    let (encoding, _) = Encoding::detect(start);
    (encoding != Encoding::Utf8).then(|| {
        format!("expected an export in UTF-8 without a byte order mark, found {encoding}: convert it back, or use `tigerchat export --out FILE`")
    })
}

fn export(text: &mut dyn BufRead, is_pipe: bool, args: &Verify) -> Result<(), Failed> {
    let signatures_unknown = is_pipe && !beside(&args.file).exists();
    if signatures_unknown && !args.signed_by.is_empty() {
        return Err((
            NOT_OURS,
            "--signed-by needs a regular file with its .sig file next to it, found a pipe".into(),
        ));
    }
    let verified = lines(text)?;
    let signers = verified.as_ref().map_or(Ok(Vec::new()), |verified| signers(&args.file, verified))?;
    let complaint = verified.as_ref().ok().and_then(|verified| complaint(verified, &signers, args));
    match &verified {
        Ok(verified) => show(verified, &signers, complaint.as_deref(), signatures_unknown, args),
        Err(Wrong { line, what, expected, found }) if args.json => {
            let row =
                json!({"whole": false, "line": line, "what": what, "expected": expected, "found": found});
            println!("{row}");
        }
        Err(_) => {}
    }
    verified.map_err(|wrong| (NOT_WHOLE, wrong.to_string()))?;
    complaint.map_or(Ok(()), |why| Err((NOT_WHOLE, why)))
}

/// What is whole, and not what was asked for.
fn complaint(verified: &Verified, signers: &[PublicKey], args: &Verify) -> Option<String> {
    if let Some(Chain(expected)) = args.chain.filter(|chain| chain.0 != verified.chain) {
        let found = verified.chain;
        return Some(format!("expected chain value {expected} at the head, found {found}"));
    }
    let lacking: Vec<PublicKey> =
        args.signed_by.iter().filter(|key| !signers.contains(key)).copied().collect();
    if lacking.is_empty() {
        return None;
    }
    let what = format!(
        "expected the signatures of {} keys, found {} of them: none by {}",
        args.signed_by.len(),
        args.signed_by.len() - lacking.len(),
        listed(&lacking)
    );
    Some(numbered(ErrorCode::SignatureWrong, what))
}

/// Who signed the text, each once. Every signature that is there must be right.
fn signers(export: &Path, verified: &Verified) -> Result<Vec<PublicKey>, Failed> {
    let path = beside(export);
    let content = match std::fs::read(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        read => read.map_err(|error| (NOT_WHOLE, format!("{}: can't be read: {error}", path.display())))?,
    };
    let text = signing::decode(&path, &content).map_err(|why| (NOT_WHOLE, why))?;
    let mut signers = Vec::new();
    for (number, line) in parse::lines(&text) {
        let signer = signer_of(line, Signed::Room(verified))
            .map_err(|what| (NOT_WHOLE, format!("{}:{number}: {what}", path.display())))?;
        if !signers.contains(&signer) {
            signers.push(signer);
        }
    }
    Ok(signers)
}

fn listed(keys: &[PublicKey]) -> String {
    keys.iter().map(PublicKey::to_string).collect::<Vec<_>>().join(", ")
}

/// What an exported room says, if it is whole.
pub fn exported(path: &Path) -> Result<Verified, String> {
    let unreadable = |error| format!("can't be read: {error}");
    // A pipe has no place for the signature file.
    let mut file = BufReader::new(disk::open_read_only(path).map_err(unreadable)?);
    converted(file.fill_buf().map_err(unreadable)?).map_or(Ok(()), Err)?;
    let verified = lines(&mut file).map_err(|(_, why)| why)?;
    verified.map_err(|wrong| wrong.to_string())
}

fn lines(file: &mut dyn BufRead) -> Result<Result<Verified, Wrong>, Failed> {
    let (mut verifier, mut line) = (Verifier::default(), Vec::new());
    loop {
        line.clear();
        let read = file.take(LINE_MAX).read_until(b'\n', &mut line);
        let number = verifier.line_number();
        match read.map_err(|error| (NOT_WHOLE, format!("line {number}: can't be read: {error}")))? {
            0 => return Ok(verifier.finish()),
            _ if line.len() as u64 == LINE_MAX && line.last() != Some(&b'\n') => {
                return Err((
                    NOT_WHOLE,
                    format!("line {number}: expected at most {LINE_MAX} bytes, found more"),
                ));
            }
            _ => {}
        }
        if let Err(wrong) = verifier.line(&line) {
            return Ok(Err(wrong));
        }
    }
}

fn show(
    verified: &Verified,
    signers: &[PublicKey],
    complaint: Option<&str>,
    signatures_unknown: bool,
    args: &Verify,
) {
    let Verified { head, count, erased, chain, unproven, time, sha256 } = verified;
    if args.json {
        let signed_by: Vec<String> = signers.iter().map(PublicKey::to_string).collect();
        let row = json!({"whole": complaint.is_none(), "what": complaint, "cluster": head.cluster.to_string(), "shard": head.shard.0,
            "tenant": head.tenant.0, "room": head.room, "epoch": head.epoch.to_string(), "first": head.first,
            "head": head.head, "count": count, "erased": erased, "unproven": unproven, "op": head.op,
            "anchor": head.anchor.to_string(), "chain": chain.to_string(), "time": time.to_string(),
            "sha256": sha256.to_string(), "signed_by": signed_by});
        println!("{row}");
        return;
    }
    if complaint.is_some() {
        return;
    }
    println!(
        "whole: room {} of cluster {}, messages {}..={}, {count} of them, {erased} erased",
        head.room, head.cluster, head.first, head.head
    );
    let last = if *count == 0 {
        String::new()
    } else {
        format!(", the last message of Unix time {}", time / 1_000_000_000)
    };
    println!("as of op {}{last}", head.op);
    if signatures_unknown {
        println!("chain {chain}; signatures are not checked when the export comes through a pipe");
    } else if signers.is_empty() {
        println!(
            "chain {chain}; it is not signed: compare it with what a client, an edge or `inspect` shows"
        );
    } else {
        println!("chain {chain}, signed by {} keys: {}", signers.len(), listed(signers));
        if args.signed_by.is_empty() {
            println!("whose they are is not known here: name those that you know (--signed-by)");
        }
    }
    if *unproven > 0 {
        println!("the last {unproven} were not known to be committed where they were exported");
    }
}

/// What `inspect --verify` looks at.
fn data_file(args: &Verify) -> Result<(), Failed> {
    if args.chain.is_some() || !args.signed_by.is_empty() {
        return Err((NOT_OURS, "--chain and --signed-by are for exports: a data file has many rooms".into()));
    }
    let file = File::open(&args.file).map_err(|error| (NOT_OURS, format!("can't be read: {error}")))?;
    // Its superblock was read before: what can be wrong is the key, and that says nothing of the file.
    keys::of_file(&file, args.key.as_deref()).map_err(|why| (NOT_OURS, why))?;
    let inspected =
        Inspect { file: args.file.clone(), log: false, verify: true, key: args.key.clone(), json: args.json };
    // It names the file itself.
    let of_file = format!("{}: ", args.file.display());
    inspect::run(&inspected)
        .map_err(|error| (NOT_WHOLE, error.strip_prefix(&of_file).unwrap_or(&error).into()))
}
