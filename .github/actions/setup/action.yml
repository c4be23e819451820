name: Set up the tests
description: Installs the toolchains, and restores the dependencies from the cache.
inputs:
  cache:
    description: Jobs with the same name here share a cache.
    required: true
  save:
    description: Whether the job may write the cache.
    default: "true"
runs:
  using: composite
  steps:
    - id: python
      uses: actions/setup-python@v6
      with:
        python-version-file: .python-version
    - uses: actions/setup-java@v5
      with:
        distribution: temurin
        java-version: "25"
    - uses: actions/setup-node@v6
      with:
        node-version: "26"
    - uses: actions/setup-go@v6
      with:
        go-version: "1.27"
        cache: false
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
    # Pinned, because ci/verify denies the warnings that each new clippy adds.
    - shell: bash
      run: |
        echo RUSTUP_TOOLCHAIN=1.100 >>"$GITHUB_ENV"
        rustup toolchain install 1.100 --profile minimal --component clippy,rustfmt
    # This action prunes target/ before it saves. Post steps run in reverse, so the cache below is saved first.
    - uses: Swatinem/rust-cache@v2
      with:
        shared-key: ${{ inputs.cache }}
        save-if: ${{ inputs.save == 'true' && github.ref == 'refs/heads/main' }}
    # Each installation has a stamp, so a stale one is replaced.
    - if: inputs.save == 'true'
      uses: actions/cache@v4
      with:
        path: |
          target/clients
          target/linters
          target/old-release
        key: >-
          tools-${{ inputs.cache }}-${{ steps.python.outputs.python-version }}-${{
          hashFiles('ci/**/requirements.txt', 'ci/**/*pom.xml', 'ci/**/package.json', 'ci/**/go.sum',
          'ci/harness/support/install.py', 'ci/harness/upgrades/old_release.py') }}
        restore-keys: tools-${{ inputs.cache }}-${{ steps.python.outputs.python-version }}-
