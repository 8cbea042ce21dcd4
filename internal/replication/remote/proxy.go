package remote

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
)

// tunnelError is the status with which an HTTP proxy has refused a CONNECT request.
type tunnelError int

func (status tunnelError) Error() string {
	return fmt.Sprintf("the HTTP proxy responds with status %d", int(status))
}

// checkTunnel is an http.Transport.OnProxyConnectResponse. The transport's own error has neither a
// type nor the word "proxy".
func checkTunnel(_ context.Context, _ *url.URL, _ *http.Request, resp *http.Response) error {
	if resp.StatusCode != http.StatusOK {
		return tunnelError(resp.StatusCode)
	}
	return nil
}

// IsProxyFailure reports whether the request has failed at the HTTP proxy of this process.
func (e *Error) IsProxyFailure() bool { return e.proxyFault() != "" }

// proxyFault returns a phrase that completes "the HTTP proxy", or "". Clients read it, so it omits
// the proxy's address.
func (e *Error) proxyFault() string {
	status, isRefused := errors.AsType[tunnelError](e.Err)
	connection, isBroken := errors.AsType[*net.OpError](e.Err)
	switch {
	case status == http.StatusProxyAuthRequired, e.Status == http.StatusProxyAuthRequired:
		return "requires a valid login (status 407)"
	case isRefused:
		return fmt.Sprintf("responds with status %d", int(status))
	case isBroken && connection.Op == "proxyconnect":
		return "is unreachable"
	}
	return ""
}

// gatewayStatus returns the status for clients after a failure of the proxy.
func (e *Error) gatewayStatus() int {
	if e.timeout() {
		return http.StatusGatewayTimeout
	}
	return http.StatusBadGateway
}
