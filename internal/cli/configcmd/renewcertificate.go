package configcmd

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/url"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/base/atomicfile"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
	"github.com/elliptics-registry/elliptics-registry/internal/server/certs"
)

// caKeySuffix turns the path of a certificate into the path of its private CA's key. The Debian
// package's postremove.sh also knows this name.
const caKeySuffix = ".ca-key"

// RenewCertificate returns the command "renew-certificate".
func RenewCertificate() *cobra.Command {
	var file string
	var newCA bool
	cmd := &cobra.Command{
		Use:   "renew-certificate",
		Short: "Renew the certificate of init --tls self-signed",
		Long: `Replace the file of http.tls.certificate with a new certificate for the same names and
the same key. A running registry loads it within seconds. Clients need no change, because
they trust the CA that "init" has created. The CA's key is in the file with the
certificate's name and the suffix .ca-key.

If that key is lost, the certificate has no CA, or http.host has a new name, use --new-ca,
and then install the new certificate on every client. It keeps the previous names, and adds
the name in http.host.

Exit status: 0 success, 1 failed, 2 wrong usage.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			file = cmp.Or(file, local.FindConfig())
			if file == "" {
				return cli.Usagef("--config is missing; name the registry's configuration file")
			}
			settings, err := local.LoadConfig(file)
			if err != nil {
				return cli.UsageError{Err: local.ExplainPermission(err)}
			}
			certFile := settings.Config.HTTP.TLS.Certificate
			if certFile == "" {
				return cli.Usagef("%s has no http.tls.certificate; certificates from Let's Encrypt are renewed automatically", settings.File)
			}
			pair, err := loadRenewable(certFile, settings.Config.HTTP.TLS.Key)
			if err != nil {
				return err
			}
			names := certs.Names{DNS: pair.Leaf.DNSNames, IPs: pair.Leaf.IPAddresses}
			switch host := uncoveredHost(pair.Leaf, settings.Config.HTTP.Host); {
			case host == "":
			case newCA:
				names = names.With(host)
			default:
				cmd.PrintErrf("warning: the certificate is not valid for %q, the name in http.host; to add that name, use --new-ca\n", host)
			}
			if err := renewCertificate(certFile, pair, names, newCA); err != nil {
				return err
			}
			next := "clients need no change"
			if newCA {
				next = "install it on every client, because it has a new CA"
			}
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "renewed %s; %s\n", certFile, next)
			return err
		},
	}
	cli.PathVar(cmd.Flags(), &file, "config", "", "configuration `file` (default: that of the package or the container image, or else ./config.yml)")
	cmd.Flags().BoolVar(&newCA, "new-ca", false, "also replace the CA; clients refuse the registry until they have the new certificate")
	return cmd
}

// loadRenewable loads a certificate and its key, unless this command must not replace the file.
func loadRenewable(certFile, keyFile string) (tls.Certificate, error) {
	pair, err := credentials.LoadKeyPair(certFile, keyFile)
	if err != nil {
		return pair, local.ExplainPermission(err)
	}
	if !certs.IsPrivate(pair.Leaf) {
		return pair, fmt.Errorf("%s is not self-signed; get a new certificate from its issuer, %q", certFile, pair.Leaf.Issuer)
	}
	if _, err := credentials.LoadKeyPair(certFile, certFile); err == nil {
		return pair, fmt.Errorf("%s also holds the private key; move the key to its own file, and set http.tls.key", certFile)
	}
	return pair, nil
}

// uncoveredHost returns the host name of publicURL if the certificate is not valid for it, or "".
func uncoveredHost(leaf *x509.Certificate, publicURL string) string {
	u, err := url.Parse(publicURL)
	if err != nil || leaf.VerifyHostname(u.Hostname()) == nil {
		return ""
	}
	return u.Hostname()
}

// renewCertificate keeps the server's key, so that a running registry never reads a certificate and
// a key that do not match.
func renewCertificate(certFile string, pair tls.Certificate, names certs.Names, newCA bool) (err error) {
	var ca *certs.PrivateCA
	if newCA {
		ca, err = createCA(certFile+caKeySuffix, names)
	} else {
		ca, err = loadCA(certFile+caKeySuffix, pair)
	}
	if err != nil {
		return err
	}
	chain, err := ca.Issue(names, pair.Leaf.PublicKey)
	if err != nil {
		return err
	}
	return atomicfile.Replace(certFile, chain)
}

func createCA(keyFile string, names certs.Names) (*certs.PrivateCA, error) {
	ca, key, err := certs.NewPrivateCA(names)
	if err != nil {
		return nil, err
	}
	return ca, atomicfile.Write(keyFile, key, 0o600)
}

func loadCA(keyFile string, pair tls.Certificate) (*certs.PrivateCA, error) {
	const remedy = "add --new-ca, and then install the new certificate on every client"
	if !local.Exists(keyFile) {
		return nil, fmt.Errorf("there is no key of a CA in %s; %s", keyFile, remedy)
	}
	key, err := credentials.ReadText(keyFile)
	if err != nil {
		return nil, local.ExplainPermission(err)
	}
	ca, err := certs.LoadPrivateCA(pair.Certificate, key)
	if err != nil {
		return nil, fmt.Errorf("%s: %w; %s", keyFile, err, remedy)
	}
	return ca, nil
}
