//! The build script of `ha-agent` and `ha-cli`. For Windows, it adds a version resource and a manifest,
//! and sets the stack size.

use std::env;

const US_ENGLISH: u16 = 1033;
/// As on Linux. An unoptimised `ha-cli drill` overflows the linkers' default of 1 or 2 MiB.
const MAIN_STACK: usize = 8 << 20;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    // Without this line, Cargo would rerun the script after every change in the package.
    println!("cargo:rerun-if-changed=../packaging/windows/program.manifest");
    if env::var("CARGO_CFG_TARGET_OS")? != "windows" {
        return Ok(());
    }
    match env::var("CARGO_CFG_TARGET_ENV")?.as_str() {
        "msvc" => println!("cargo:rustc-link-arg-bins=/STACK:{MAIN_STACK}"),
        _ => println!("cargo:rustc-link-arg-bins=-Wl,--stack,{MAIN_STACK}"),
    }
    let name = env!("CARGO_PKG_NAME");
    // Task Manager shows this text as the name of the process.
    let description = match name {
        "ha-cli" => "HA Agent command-line client",
        _ => "HA Agent",
    };
    let package = env::var("CARGO_MANIFEST_DIR")?;
    winresource::WindowsResource::new()
        .set_language(US_ENGLISH)
        .set("CompanyName", "The ha-agent team")
        .set("ProductName", "HA Agent")
        .set("FileDescription", description)
        .set("InternalName", name)
        .set("OriginalFilename", &format!("{name}.exe"))
        .set_manifest_file(&format!("{package}/../packaging/windows/program.manifest"))
        .compile()
        .map_err(|error| {
            format!("cannot compile the Windows resources: {error}. Install MinGW-w64 (windres) or the Windows SDK (rc.exe).").into()
        })
}
