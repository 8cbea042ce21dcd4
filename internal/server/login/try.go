package login

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/oidc"
)

// TryIssuers requests the keys of each issuer in auth.oidc, unless they are in a file, and returns
// a line with each result. timeout limits each attempt. The error means a bad configuration.
func TryIssuers(ctx context.Context, list []config.OIDC, timeout time.Duration) (lines []string, err error) {
	issuers, err := newIssuers(list, oidc.Options{})
	if err != nil {
		return nil, err
	}
	defer issuers.Close()
	for i, o := range list {
		if o.JWKS != "" && !strings.Contains(o.JWKS, "://") {
			continue
		}
		attempt, cancel := context.WithTimeout(ctx, timeout)
		err := issuers.Try(attempt, o.Name)
		cancel()
		switch {
		case err == nil:
			lines = append(lines, fmt.Sprintf("auth.oidc[%d]: the keys of %s can be read", i, o.Issuer))
		case errors.Is(err, context.DeadlineExceeded):
			lines = append(lines, fmt.Sprintf("warning: auth.oidc[%d]: %s did not answer in time; check the issuer and the network", i, o.Issuer))
		default:
			lines = append(lines, fmt.Sprintf("warning: auth.oidc[%d]: %v; check the network, and the settings issuer, ca, and jwks", i, err))
		}
	}
	return lines, nil
}
