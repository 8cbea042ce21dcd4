version: 2
updates:
  - package-ecosystem: github-actions
    directory: /
    schedule: {interval: monthly}
  - package-ecosystem: docker # the scanners' images
    directory: /
    schedule: {interval: weekly}
  - package-ecosystem: gomod
    directories: [/, /tools, /tools/*, /benchmarks/http]
    schedule: {interval: monthly}
    groups:
      all: {patterns: ["*"]}
