# tools/make_site.py adds the folders, the navigation and GitHub's rule for anchors.
site_name: confman manual
use_directory_urls: false
strict: true
theme:
  name: material
  font: false # the site requests nothing from other hosts
  logo: assets/icon.svg
  favicon: assets/icon.svg
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      primary: teal
      accent: teal
      toggle: {icon: material/weather-night, name: Switch to the dark theme}
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      primary: teal
      accent: teal
      toggle: {icon: material/weather-sunny, name: Switch to the light theme}
extra_css: [assets/site.css]
markdown_extensions:
  - sane_lists
  - pymdownx.superfences
  - pymdownx.highlight
  - toc: {permalink: "#", toc_depth: 3}
