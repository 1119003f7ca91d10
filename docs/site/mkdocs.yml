# docs/site/build uses this. hooks.py adds the pages and the navigation.
site_name: gfs
docs_dir: static
hooks: [hooks.py]
use_directory_urls: false
extra_css: [manual.css]

theme:
  name: readthedocs
  # It would come from a CDN.
  highlightjs: false

plugins:
  - search:
      # For S3, CA and UI.
      min_search_length: 2

markdown_extensions:
  - toc: {permalink: true}
  - pymdownx.superfences

strict: true
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn
not_in_nav: |
  /source/
  /docs/develop/adding/
  /docs/develop/decisions/
  /CONTRIBUTING.md
