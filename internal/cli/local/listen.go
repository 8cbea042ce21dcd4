package local

import (
	"net"
	"strconv"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
)

// Scheme returns the URL scheme that the registry itself serves.
func Scheme(c *config.HTTP) string {
	if c.TLS.Certificate != "" || c.TLS.LetsEncrypt.CacheFile != "" {
		return "https"
	}
	return "http"
}

// SetListen applies --listen, which overrides the configuration.
func SetListen(s *config.Settings, listen string) (err error) {
	if listen == "" {
		return nil
	}
	if s.Config.HTTP.Net != "unix" {
		if listen, err = ListenAddress(listen); err != nil {
			return err
		}
	}
	s.Config.HTTP.Addr = listen
	return nil
}

// ListenAddress parses the value of --listen, which is either host:port or only a port. A port
// alone means that port on localhost.
func ListenAddress(s string) (string, error) {
	if _, err := strconv.ParseUint(s, 10, 16); err == nil {
		return net.JoinHostPort("127.0.0.1", s), nil
	}
	if _, _, err := net.SplitHostPort(s); err != nil {
		return "", cli.Usagef("--listen: bad value %q; expected host:port, such as 0.0.0.0:5000, or a port such as 5000", s)
	}
	return s, nil
}
