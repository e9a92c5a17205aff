# The site. `make docs` builds it into .site/. Pages open from the disk; search needs a server, any that serves files.
site_name: raftlock
site_description: A replicated lock service with fenced, fair, fail-closed locks
site_url: ""
copyright: Apache-2.0
docs_dir: ..
site_dir: ../../.site
use_directory_urls: false
hooks: [hooks.py]

exclude_docs: |
  site/
  generate/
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

# hooks.py makes index.md and the pages under reference/.
nav:
  - Home: index.md
  - Get started:
      - Tutorial: tutorial.md
      - Concepts and guarantees: concepts.md
      - Comparison: comparison.md
      - Moving from etcd: etcd.md
      - Moving from Redis: redis.md
  - Take locks:
      - Python: python.md
      - JavaScript: javascript.md
      - Go: go.md
      - Java: java.md
      - Command line: cli.md
      - HTTP: http.md
      - Recipes: recipes.md
      - Testing your code: testing-your-code.md
  - Run a cluster:
      - Operations: operations.md
      - Many clients: clients.md
      - Shards: shards.md
      - Regions: regions.md
      - Load balancers: load-balancers.md
      - Gateways: gateways.md
      - Backups and recovery: backups.md
      - Kubernetes: kubernetes.md
      - Security: security.md
      - Identity with JWTs: identity.md
      - Quotas and overload: quotas.md
      - Monitoring: monitoring.md
      - Web page: web.md
      - Audit log: audit.md
      - Capacity planning: capacity.md
      - Performance: performance.md
  - Reference:
      - Python API: python-api.md
      - Commands: reference/commands.md
      - Configuration: configuration.md
      - Protocol: reference/protocol.md
      - Storage format: reference/storage-format.md
      - Audit format: reference/audit-format.md
      - Backup format: reference/backup-format.md
      - Changelog: reference/changelog.md
  - Develop:
      - Contributing: reference/contributing.md
      - Architecture: reference/architecture.md
      - Design decisions: decisions.md
      - Testing: testing.md
      - Rules and their tests: reference/rules.md
      - Chaos harness: reference/chaos.md
