package probe

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
)

// IsUnreachable reports whether an error means that no connection could be opened.
func IsUnreachable(err error) bool {
	network, ok := errors.AsType[*net.OpError](err)
	return ok && network.Op == "dial"
}

// likelyCause explains the error of a step, and names the remedy.
func likelyCause(step string, err error) string {
	if response, ok := errors.AsType[*ResponseError](err); ok {
		return response.likelyCause(step)
	}
	invalid, isInvalid := errors.AsType[x509.CertificateInvalidError](err)
	_, isUnverified := errors.AsType[*tls.CertificateVerificationError](err)
	switch {
	case isInvalid && invalid.Reason == x509.Expired:
		return "The certificate of the registry or its proxy has expired, or this machine's clock is wrong."
	case isUnverified:
		return "The certificate lacks this name or an intermediate, or has a private CA, which --ca can name."
	case strings.Contains(err.Error(), "remote error: tls:"): // Package tls does not export its alerts.
		return "The server wants a valid client certificate, or has no certificate for this name."
	case errors.Is(err, http.ErrSchemeMismatch):
		return "The server has no TLS. Check the scheme of the URL and of http.host."
	case errors.Is(err, errDowngrade):
		return "A proxy does not set X-Forwarded-Proto, or http.host has the wrong scheme."
	case errors.Is(err, errOtherHost):
		return "Clients send their login only to the host in the image's name. Use that other host, or correct http.host or the proxy's Host header."
	case errors.Is(err, errNotRegistry):
		return "Another server answers at this address. Check the URL and the proxy's routes."
	case errors.Is(err, errTokenRefused):
		return "A proxy drops the Authorization header, or auth.token does not match the token server."
	case errors.Is(err, errForeignImage):
		return "The probe would replace that image. Choose another tag, or add --read-only."
	case errors.Is(err, errStaleTag):
		return "A proxy caches tags, or another probe uses this tag. Exclude /v2/ from any cache."
	case errors.Is(err, errCorrupt), errors.Is(err, io.ErrUnexpectedEOF):
		return `A proxy truncates or changes responses, as when it cannot buffer them. Without a proxy, run "status".`
	case errors.Is(err, context.Canceled):
		return "The probe was interrupted."
	case step == "connect":
		return "The registry or its proxy is down or unreachable. Check the URL, DNS, and any firewall."
	case IsUnreachable(err):
		return "Clients are sent to an unreachable address. Check http.host, auth.token.realm, and the proxy's Host header."
	case errors.Is(err, context.DeadlineExceeded):
		return `The network or a proxy is too slow, or the storage hangs. Check any rate limit, and run "status".`
	}
	return "The connection was closed, as by a crash of the registry or a proxy's limit on size or time. Read their logs."
}

func (e *ResponseError) likelyCause(step string) string {
	isFromProxy := e.Message == ""
	switch {
	case e.Status < http.StatusBadRequest:
		return "The server redirects this request. Use the URL to which it redirects."
	case e.Status == http.StatusUnauthorized:
		return "The login is missing, wrong, or expired, or a proxy drops the Authorization header."
	case e.Status == http.StatusNotFound && step == "connect":
		return "No registry answers at this URL. Check http.prefix and the proxy's routes."
	case isFromProxy && e.Status == http.StatusRequestEntityTooLarge:
		return "A proxy limits the size of requests. In nginx, set client_max_body_size to 0."
	case isFromProxy && (e.Status == http.StatusServiceUnavailable || e.Status == http.StatusTooManyRequests):
		return "A proxy limits connections or requests, or has no ready registry. Read its log."
	case isFromProxy && e.Status >= http.StatusInternalServerError:
		return "A proxy fails, or gets no response from the registry. Read the logs of both."
	case isFromProxy:
		return "A proxy or a firewall refuses this request. It must pass all methods and media types below /v2/."
	case e.Status >= http.StatusInternalServerError:
		return `The registry is failing. Run "status".`
	case e.Status == http.StatusMethodNotAllowed:
		return "The registry or the repository is read-only. If that is intended, add --read-only."
	case e.Status == http.StatusNotFound && step == "upload":
		return "A proxy changes the URLs of uploads, or the registries behind it differ in http.secret."
	case e.Status == http.StatusNotFound:
		return "The image is missing. Name an existing tag, or run a probe without --read-only first."
	}
	return "A rule refuses the probe. It needs pull and push, a mutable tag, room in any quota, and no pull rule."
}
