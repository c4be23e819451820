//! The arguments of `millrace serve`, which the main program runs.

use millrace_common::config::Settings;

#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    millrace serve\n  \
    millrace serve --data-dir /srv/millrace --listen 0.0.0.0:9092 --advertise broker1.example:9092\n\n\
    Every flag can also be a MILLRACE_* variable or a key of the --config file, for example\n\
    --data-dir, MILLRACE_DATA_DIR and data-dir = \"...\"; a flag overrides the variable, and a\n\
    variable overrides the file.")]
pub struct Args {
    #[command(flatten)]
    pub settings: Settings,
}
