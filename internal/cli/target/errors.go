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

// commandFamily selects a row of exitStatuses.
type commandFamily int

const (
	DailyFamily commandFamily = iota // the commands for images, "dismiss", and "token create"
	MirrorFamily
	RunningFamily
	ExceptionFamily
	SearchFamily
	StatusFamily // also "check-config --plan"
	TokenFamily
	ScanFamily
)

// exitStatuses gives the exit status for each kind of refusal. The rows differ only because scripts
// rely on them, so a new command belongs to DailyFamily.
var exitStatuses = [...]struct{ invalid, misunderstood, forbidden, notFound, wrongURL, conflict int }{
	DailyFamily:     {2, 3, 2, 1, 3, 1},
	MirrorFamily:    {2, 2, 2, 3, 3, 1},
	RunningFamily:   {2, 2, 2, 2, 3, 2},
	ExceptionFamily: {2, 2, 2, 2, 2, 2},
	SearchFamily:    {2, 2, 3, 3, 3, 3},
	StatusFamily:    {3, 3, 2, 3, 3, 3},
	TokenFamily:     {3, 3, 3, 3, 3, 3},
	ScanFamily:      {3, 3, 3, 3, 3, 3},
}

func (f commandFamily) exitStatus(e *apiclient.Error) int {
	row := exitStatuses[f]
	switch {
	case e.Code == apicode.UnknownRoute, e.Code == apicode.LoginUnchecked:
		return cli.StatusIncomplete
	case e.Status == http.StatusUnauthorized, e.Code == apicode.NoDelay:
		return cli.StatusUsage
	case e.Status == http.StatusBadRequest && e.Code == apicode.Invalid:
		return row.invalid
	case e.Status == http.StatusBadRequest: // from an older registry, or from another server
		return row.misunderstood
	case e.Status == http.StatusForbidden:
		return row.forbidden
	case e.Code == apicode.NotFound:
		return row.notFound
	case e.Status == http.StatusNotFound:
		return row.wrongURL
	case e.Status == http.StatusConflict:
		return row.conflict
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
	return cli.WithStatus(t.Family.exitStatus(response), err)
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
	case e.Status == http.StatusForbidden && t.Family == MirrorFamily:
		return "use an administrator's login and a registry that accepts changes, or run the command on the server with --config"
	case e.Status == http.StatusNotFound && e.Code == "" && t.Family == DailyFamily:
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
	var untrusted *tls.CertificateVerificationError
	var invalid x509.CertificateInvalidError
	var wrongName x509.HostnameError
	switch {
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		return fmt.Errorf("%w; renew the certificate of the registry or of its proxy, or correct this machine's clock", err)
	case errors.As(err, &wrongName):
		return fmt.Errorf("%w; use a name of the certificate in the URL, or install a certificate for this name", err)
	case errors.As(err, &untrusted) && f.ca != "":
		return ExplainUntrusted(err, f.ca)
	case errors.As(err, &untrusted):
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
