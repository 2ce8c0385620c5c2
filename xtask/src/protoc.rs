//! `protoc`: replaces protobuf's compiler for the build script of the crate `etcd-client`, and supports only its arguments.

use anyhow::{Context, Result};
use prost::Message;
use std::fs;
use std::path::PathBuf;

/// Compiles .proto files to a set of descriptors, like `protoc -I <folder> -o <file> <files>`.
pub fn run(args: &[String]) -> Result<()> {
    if args.iter().any(|arg| arg == "--version") {
        // The lowest version that supports optional fields of proto3.
        println!("libprotoc 3.15.0");
        return Ok(());
    }
    let (mut folders, mut files, mut out) = (Vec::new(), Vec::new(), None);
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        match arg.as_str() {
            "-I" => folders.push(PathBuf::from(args.next().context("-I requires a directory")?)),
            "-o" => out = Some(PathBuf::from(args.next().context("-o requires a file")?)),
            flag if flag.starts_with('-') => {}
            file => files.push(PathBuf::from(file)),
        }
    }
    let out = out.context("-o is missing")?;
    // protox contains the files that the compiler would install.
    folders.retain(|folder| folder.is_dir());
    let descriptors = protox::compile(&files, &folders)?;
    fs::write(&out, descriptors.encode_to_vec()).with_context(|| out.display().to_string())
}
