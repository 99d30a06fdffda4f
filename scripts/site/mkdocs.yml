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
  - Tutorials:
      - Quick start: repository/README.md
      - first-steps.md
      - service-tutorial.md
      - testing.md
      - v3-api.md
      - learn-raft.md
      - more-raft.md
  - Write applications:
      - python-client.md
      - python-connections.md
      - locks.md
      - pyetcdctl.md
      - ui.md
      - raft-library.md
  - Set up a cluster:
      - install.md
      - deploy.md
      - containers.md
      - operations.md
      - tls-by-hand.md
      - migration.md
  - Operate a cluster:
      - maintenance.md
      - monitoring.md
      - members.md
      - upgrades.md
      - users.md
      - tls.md
      - audit.md
      - backups.md
      - restore.md
      - recovery.md
  - Reference:
      - configuration.md
      - commands.md
      - metrics.md
      - limits.md
      - errors.md
      - compatibility.md
      - v2-api.md
      - glossary.md
      - api/client.md
      - api/client-v2.md
      - api/testing.md
      - api/raft.md
      - repository/CHANGELOG.md
  - Explanation:
      - data-model.md
      - network.md
      - security.md
      - performance.md
      - verification.md
      - decisions.md
      - repository/ARCHITECTURE.md
      - repository/CONTRIBUTING.md
