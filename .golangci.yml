version: "2"
linters:
  default: none
  enable:
    - errcheck
    - errorlint # errors are wrapped: compare with errors.Is and errors.As
    - govet
    - ineffassign
    - lll # the width of comments
    - misspell
    - nolintlint # every nolint directive names its linter and gives a reason
    - revive # the width of code
    - staticcheck
    - unconvert
    - unused
  settings:
    errcheck:
      exclude-functions:
        - (io.Closer).Close
        - (io.ReadCloser).Close
        - (net.Conn).Close
        - (net.Listener).Close
        - (*github.com/cockroachdb/pebble/v2.Iterator).Close
        - (*github.com/elliptics-registry/elliptics-registry/internal/replication/remote.body).Close
        - (*github.com/elliptics-registry/elliptics-registry/internal/store.Reader).Close
        - (*github.com/elliptics-registry/elliptics-registry/v1.Reader).Close
        - (*os.File).Close
        - (*os.Root).Close
        - fmt.Fprintf
        - fmt.Fprintln
    lll:
      line-length: 100
      tab-width: 4
    nolintlint:
      require-explanation: true
      require-specific: true
    revive:
      rules:
        - name: line-length-limit
          arguments: [200]
  exclusions:
    rules:
      - path: _test\.go|/clitest/
        linters: [errcheck, revive]
      # lll checks only prose: not code, directives, or indented blocks within a comment.
      - source: '^\s*([^/\s]|/[^/]|//[^ ])'
        linters: [lll]
formatters:
  enable:
    - gofmt
