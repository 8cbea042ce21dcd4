# These linters check only the lines that have changed since they were introduced.
version: "2"
linters:
  default: none
  enable:
    - bodyclose
    - gocritic
    - unparam
    - wastedassign
issues:
  new-from-rev: 3e130906
