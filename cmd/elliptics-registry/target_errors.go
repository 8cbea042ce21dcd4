package main

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/apiclient"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
)

// asProblem gives exit status 1 to an error that says that an image is missing or protected, and 2
// to a wrong request. Scripts can thus tell a refusal from a command that could not finish.
func asProblem(err error) error {
	switch imageadmin.KindOf(err) {
	case imageadmin.Invalid:
		return cli.UsageError{Err: err}
	case imageadmin.Unknown, imageadmin.Refused:
		return cli.ProblemsError{Err: err}
	default:
		return err
	}
}

// explain appends a suggested fix to TLS and authentication errors from the API client. It returns
// other errors unchanged.
func (f *apiFlags) explain(err error) error {
	var untrusted *tls.CertificateVerificationError
	var invalid x509.CertificateInvalidError
	var wrongName x509.HostnameError
	switch {
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		return fmt.Errorf("%w; renew the certificate of the registry or of its proxy, or correct this machine's clock", err)
	case errors.As(err, &wrongName):
		return fmt.Errorf("%w; use a name of the certificate in the URL, or install a certificate for this name", err)
	case errors.As(err, &untrusted) && f.ca != "":
		return explainUntrusted(err, f.ca)
	case errors.As(err, &untrusted):
		return fmt.Errorf("%w; if the registry has a private CA, pass the CA's certificate with --ca, or save it as ~/.docker/certs.d/HOST[:PORT]/ca.crt", err)
	case isCertificateRefused(err):
		return fmt.Errorf("%w; put a valid client certificate into ~/.docker/certs.d/HOST[:PORT]/, as client.cert and client.key", err)
	case errors.Is(err, http.ErrSchemeMismatch):
		return fmt.Errorf("%w; if the registry has no TLS, begin the URL with http://", err)
	case apiclient.Status(err) == http.StatusUnauthorized && !apiclient.IsLoginUnchecked(err):
		return cli.Usagef("%s; give a valid token with --token-file, or use \"docker login\"", strings.TrimSuffix(err.Error(), "."))
	}
	return err
}

// explainUntrusted appends a suggested fix to the error for a certificate that the CAs in caFile do
// not verify.
func explainUntrusted(err error, caFile string) error {
	return fmt.Errorf("%w; either the server does not send its intermediate certificates, or %s lacks its CA", err, caFile)
}
