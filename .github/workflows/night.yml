name: Night

on:
  schedule:
    - cron: "23 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: night

jobs:
  parts:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - id: list
        run: echo "names=$(ci/night --list | jq --raw-input . | jq --slurp --compact-output .)" >>"$GITHUB_OUTPUT"

  # A job for each part, because GitHub ends a job after six hours.
  night:
    needs: parts
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.parts.outputs.names) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    env:
      PART: ${{ matrix.part }}
      # A part has up to five simulation runs.
      MILLRACE_SIM_SECONDS: "3000"
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      # Restores the Cargo cache of the job `full`. One for each part would exceed the repository's quota.
      - uses: ./.github/actions/setup
        with:
          cache: full
          save: "false"
      - run: .github/actions/setup/as-root ci/night "$PART"
        # Leaves time to upload the logs.
        timeout-minutes: 345
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: logs-${{ matrix.part }}
          path: target/ci-logs
