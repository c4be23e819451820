name: Dependencies

on:
  pull_request:
    paths: ["**/Cargo.toml", Cargo.lock, ci/deny.toml]
  # Advisories appear without any change to the repository.
  schedule:
    - cron: "17 5 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  cargo-deny:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: cargo install --locked cargo-deny@0.19.0
      - run: cargo deny --locked check --config ci/deny.toml
