# `make site` builds the manual into build/site, and fails on a broken link.
site_name: pyetcd
docs_dir: ../../docs
site_dir: ../../build/site
strict: true
use_directory_urls: false
hooks: [api.py, hooks.py]

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

theme:
  name: material
  font: false # The site loads nothing from other hosts.
  features: [content.code.copy, navigation.sections, search.highlight]
  palette:
    - { media: "(prefers-color-scheme: light)", scheme: default, primary: indigo }
    - { media: "(prefers-color-scheme: dark)", scheme: slate, primary: indigo }

plugins:
  - search:
      # Also split at the punctuation in flags, paths and metric names.
      separator: '[\s\-_,:=/.()\[\]"`]+'
      # With the default of 1000, any heading with one word of a query outranks an exact match in the text.
      fields: { title: { boost: 10.0 } }
  - mkdocstrings:
      handlers:
        python:
          paths: [../..]
          options:
            docstring_style: null
            filters: ["!^_"]
            heading_level: 3
            inherited_members: true
            members_order: source
            merge_init_into_class: true
            separate_signature: true
            show_attribute_values: false
            show_if_no_docstring: true
            show_root_full_path: false
            show_root_heading: true
            show_signature_annotations: true
            show_source: false

markdown_extensions:
  # Keeps the numbers of steps that code blocks separate
  - sane_lists
  - pymdownx.highlight
  - pymdownx.superfences
  - toc:
      permalink: true
      # The same anchors as on code hosting sites
      slugify: !!python/object/apply:pymdownx.slugs.slugify { kwds: { case: lower } }

not_in_nav: /repository/
nav:
  - index.md
  - Start:
      - start/install.md
      - start/archive.md
      - Quick start: repository/README.md
      - start/first-steps.md
      - start/service-tutorial.md
      - start/concepts.md
  - Use:
      - use/python-client.md
      - use/settings.md
      - use/service-discovery.md
      - use/locks.md
      - use/web-applications.md
      - use/testing.md
      - use/pyetcdctl.md
      - use/ui.md
      - use/other-clients.md
      - use/python-etcd3.md
      - use/embedding.md
  - Operate:
      - operate/deploy.md
      - operate/maintenance.md
      - operate/administrators.md
      - operate/upgrades.md
      - operate/users.md
      - operate/tls.md
      - operate/security.md
      - operate/backups.md
      - operate/monitoring.md
      - operate/recovery.md
  - Other setups:
      - other-setups/kubernetes.md
      - other-setups/by-hand.md
      - other-setups/proxies.md
      - other-setups/migration.md
  - Reference:
      - reference/limits.md
      - reference/client.md
      - reference/resumed-watches.md
      - reference/errors.md
      - reference/compatibility.md
      - reference/performance.md
      - reference/verification.md
      - reference/v2-api.md
      - reference/configuration.md
      - reference/commands.md
      - reference/metrics.md
      - api/client.md
      - api/client-v2.md
      - api/testing.md
      - repository/CHANGELOG.md
  - Raft:
      - repository/raft/README.md
      - repository/raft/lab/learn-raft.md
      - repository/raft/lab/more-raft.md
      - api/raft.md
