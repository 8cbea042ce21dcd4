package target

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/apiclient"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/base/apicode"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
)

// exitStatus returns the exit status for a refusal by the registry.
func (t *Registry) exitStatus(e *apiclient.Error) int {
	switch {
	case e.Code == apicode.UnknownRoute, e.Code == apicode.LoginUnchecked:
		return cli.StatusIncomplete
	case e.Status == http.StatusUnauthorized, e.Status == http.StatusForbidden, e.Code == apicode.NoDelay:
		return cli.StatusUsage
	case t.GivesVerdict:
		return cli.StatusIncomplete
	case e.Status == http.StatusBadRequest && e.Code == apicode.Invalid:
		return cli.StatusUsage
	case e.Code == apicode.NotFound, e.Status == http.StatusConflict:
		return cli.StatusProblems
	}
	return cli.StatusIncomplete
}

// Explain gives the error of a request to the registry its remedy and its exit status.
func (t *Registry) Explain(err error) error {
	response, ok := errors.AsType[*apiclient.Error](err)
	if !ok {
		return t.API.explainTLS(err)
	}
	if remedy := t.remedy(response); remedy != "" {
		err = fmt.Errorf("%s; %s", strings.TrimSuffix(err.Error(), "."), remedy)
	}
	return cli.WithStatus(t.exitStatus(response), err)
}

func (t *Registry) remedy(e *apiclient.Error) string {
	isUnsupported := e.Code == apicode.UnknownRoute || e.Code == apicode.UnknownParameter
	switch {
	case isUnsupported && strings.Contains(t.URL+"/", "/ui/"):
		return "the URL must end before /ui/"
	case isUnsupported:
		return "the registry is too old for this command, so upgrade all of its machines"
	case e.Status == http.StatusUnauthorized && e.Code != apicode.LoginUnchecked:
		return `give a valid token with --token-file, or use "docker login"`
	case e.Status == http.StatusForbidden:
		return t.ForbiddenRemedy
	case e.Status == http.StatusNotFound && e.Code == "" && !t.FreeArguments:
		return "a repository is a separate argument after the URL"
	}
	return ""
}

// AsProblem gives exit status 1 to an error that says that an image is missing or protected, and 2
// to a wrong request. Scripts can thus tell a refusal from a command that could not finish.
func AsProblem(err error) error {
	switch imageadmin.KindOf(err) {
	case imageadmin.Invalid:
		return cli.UsageError{Err: err}
	case imageadmin.Unknown, imageadmin.Refused:
		return cli.ProblemsError{Err: err}
	default:
		return err
	}
}

// explainTLS appends a remedy to the error of a TLS handshake. It returns other errors unchanged.
func (f *APIFlags) explainTLS(err error) error {
	_, isUntrusted := errors.AsType[*tls.CertificateVerificationError](err)
	var invalid x509.CertificateInvalidError
	switch {
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		return fmt.Errorf("%w; renew the certificate of the registry or of its proxy, or correct this machine's clock", err)
	case errors.As(err, new(x509.HostnameError)):
		return fmt.Errorf("%w; use a name of the certificate in the URL, or install a certificate for this name", err)
	case isUntrusted && f.ca != "":
		return ExplainUntrusted(err, f.ca)
	case isUntrusted:
		return fmt.Errorf("%w; if the registry has a private CA, pass the CA's certificate with --ca, or save it as ~/.docker/certs.d/HOST[:PORT]/ca.crt", err)
	case isCertificateRefused(err):
		return fmt.Errorf("%w; put a valid client certificate into ~/.docker/certs.d/HOST[:PORT]/, as client.cert and client.key", err)
	case errors.Is(err, http.ErrSchemeMismatch):
		return fmt.Errorf("%w; if the registry has no TLS, begin the URL with http://", err)
	}
	return err
}

// ExplainUntrusted appends a suggested fix to the error for a certificate that the CAs in caFile do
// not verify.
func ExplainUntrusted(err error, caFile string) error {
	return fmt.Errorf("%w; either the server does not send its intermediate certificates, or %s lacks its CA", err, caFile)
}
