version: "2"
linters:
  default: none
  enable:
    - errcheck
    - errorlint # errors are wrapped: compare with errors.Is and errors.As
    - govet
    - ineffassign
    - misspell
    - nolintlint # every nolint directive names its linter and gives a reason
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
        - (*github.com/elliptics-registry/elliptics-registry/internal/store.Reader).Close
        - (*github.com/elliptics-registry/elliptics-registry/v1.Reader).Close
        - (*os.File).Close
        - fmt.Fprintf
        - fmt.Fprintln
    nolintlint:
      require-explanation: true
      require-specific: true
  exclusions:
    rules:
      - path: _test\.go
        linters: [errcheck]
formatters:
  enable:
    - gofmt
