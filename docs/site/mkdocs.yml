# The site. `make docs` builds it into .site/. Pages open from the disk; search needs a server, any that serves files.
site_name: raftlock
site_description: A replicated lock service with fenced, fair, fail-closed locks
site_url: ""
copyright: Apache-2.0
docs_dir: ..
site_dir: ../../.site
use_directory_urls: false
hooks: [hooks.py]

# What stands beside the pages and is none of them. Examples are shown as the files that they are.
exclude_docs: |
  site/
  generate/
  clients/javascript/
  examples/ruff.toml
  __pycache__/

theme:
  name: material
  # Nothing is fetched from elsewhere.
  font: false
  icon:
    logo: material/lock-outline
  features:
    - content.code.copy
    - navigation.sections
    - navigation.top
    - search.highlight
    - search.suggest
    - toc.follow
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      primary: teal
      accent: teal
      toggle: {icon: material/weather-night, name: Dark}
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      primary: teal
      accent: teal
      toggle: {icon: material/weather-sunny, name: Light}

plugins:
  - search

extra:
  generator: false
extra_css: [assets/site.css]

markdown_extensions:
  - admonition
  - attr_list
  - tables
  - pymdownx.highlight
  - pymdownx.superfences
  - toc:
      permalink: true
      # The anchors of a heading are those that it has where the repository is read.
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}

validation:
  nav: {omitted_files: warn, not_found: warn, absolute_links: warn}
  links: {not_found: warn, anchors: warn, absolute_links: warn, unrecognized_links: warn}

# Pages under `reference/` are made by hooks.py: of documents beside the code, of the command line, of the configuration.
nav:
  - Home: index.md
  - Start:
      - A first hour: first-hour.md
      - A first hour, recorded: first-hour-transcript.md
      - Concepts: concepts.md
      - Guarantees and limits: guarantees.md
      - Comparison: comparison.md
      - Questions: faq.md
  - Use:
      - Command line: cli.md
      - Python: clients.md
      - JavaScript: clients/README.md
      - HTTP: http.md
      - Fencing: fencing.md
      - Leader election: leader-election.md
      - Cron on many hosts: cron.md
      - FastAPI: fastapi.md
      - Celery: celery.md
  - Operate:
      - Running a cluster: operations.md
      - Configuration: reference/configuration.md
      - TLS and certificates: tls.md
      - Who may do what: access.md
      - Containers: containers.md
      - Compiled build: compiled.md
      - Metrics: metrics.md
      - Log events: logs.md
      - Audit: audit.md
      - Asking the audit: history.md
      - Bad input and faults: faults.md
  - Proof:
      - How it is tested: proof.md
      - What the tools found: proof-found.md
      - Small worlds: proof-small-worlds.md
      - Disks and bytes: proof-storage.md
      - Chaos and abuse: proof-chaos.md
      - Rules and their tests: reference/rules.md
      - Pains and their tests: reference/pains.md
      - Benchmarks: benchmarks.md
      - Benchmarks of other days: benchmarks-other-days.md
      - Long runs: benchmarks-soak.md
      - Measuring: measuring.md
  - Reference:
      - Commands: reference/commands.md
      - Protocol: reference/protocol.md
      - Architecture: reference/architecture.md
      - Format of the log: reference/storage-format.md
      - Format of the audit: reference/audit-format.md
      - Contributing: reference/contributing.md
      - Changelog: reference/changelog.md
