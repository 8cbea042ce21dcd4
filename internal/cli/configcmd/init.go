package configcmd

import (
	"bytes"
	"cmp"
	"crypto/rand"
	_ "embed" // for the templates
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"text/template"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/htpasswd"
	"github.com/elliptics-registry/elliptics-registry/internal/base/atomicfile"
	"github.com/elliptics-registry/elliptics-registry/internal/base/container"
	"github.com/elliptics-registry/elliptics-registry/internal/base/imagehost"
	"github.com/elliptics-registry/elliptics-registry/internal/base/shell"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
	"github.com/elliptics-registry/elliptics-registry/internal/server/certs"
	"github.com/elliptics-registry/elliptics-registry/internal/server/exposure"
)

// initTemplates holds the templates "config", for the configuration file, "scanner", for the
// settings of the scanner's service, and "steps", for the instructions that "init" prints. They
// take a setup value as their data.
//
//go:embed init.tmpl
var initTemplates string

// These are the keywords that --tls accepts. The flag also accepts the paths of a certificate and a
// key.
const (
	tlsLetsEncrypt = "letsencrypt"
	tlsSelfSigned  = "self-signed"
	tlsProxy       = "proxy"
)

// scannerSettings is the EnvironmentFile of elliptics-registry-scan.service.
const scannerSettings = "/etc/default/elliptics-registry-scan"

// setup holds the options of the command "init" and the values derived from them. All paths are
// absolute.
type setup struct {
	Address, Host, Port string // Address is Host:Port, or only Host if the port is 443
	ImageHost           string // the first part of image names; Address, unless clients need the port
	TLS                 string
	Certificate, Key    string // paths of the TLS files; empty with Let's Encrypt or a TLS proxy
	Admin, Bucket       string
	Setup               string // the value of the key setup
	Teams               bool
	Password            string // the generated password; empty if the user has chosen one

	Config, Users, Data string
	Audit               string // the audit log's file; empty for the standard output
	// Package is true if the registry runs as the systemd service of the deb or RPM package.
	// Container is true if it runs in a container, and Compose if that is the one of compose.yaml.
	Package, Container, Compose bool

	Program         string // the name by which the user has called this program
	Executable      string // the path of this program
	NeedsCapability bool   // whether listening on the port needs a Linux capability
	// LocalAddr is the value of http.addr that would accept only local clients. It is set only if
	// Host is a loopback address, and the registry listens on all interfaces of this machine.
	LocalAddr string
	HadRules  bool // Data has had other access rules, so the registry refuses the new file
}

// Init returns the command "init".
func Init() *cobra.Command {
	var s setup
	var source cli.PasswordSource
	cmd := &cobra.Command{
		Use:   "init HOST",
		Short: "Write a configuration with HTTPS and an administrator",
		Long: `Write a configuration for the registry at https://HOST, and print the administrator's
password and the next steps. Other users may pull and push, but not delete or administer.
With --teams, they have only what their teams give them.

--tls selects the source of the certificate:

  letsencrypt       obtain it from Let's Encrypt, and accept its subscriber agreement
  self-signed       create one, which you install on each client
  proxy             serve plain HTTP to a reverse proxy that terminates TLS
  CERT.pem,KEY.pem  use these files

The command overwrites no file except the unedited configuration of a package or of the
container image. Exit status: 0 success, 1 failed, 2 wrong usage.`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := s.complete(args[0]); err != nil {
				return cli.UsageError{Err: err}
			}
			password, err := source.Get(cmd)
			if err != nil {
				return err
			}
			if !source.FromStdin {
				s.Password = password
			}
			templates := template.Must(template.New("").Funcs(template.FuncMap{"quote": strconv.Quote, "shell": shell.Word}).Parse(initTemplates))
			var text bytes.Buffer
			if err := templates.ExecuteTemplate(&text, "config", s); err != nil {
				return err
			}
			if err := s.write(text.Bytes(), password); errors.Is(err, fs.ErrPermission) {
				return fmt.Errorf("%w; run this command as root, or choose another place with --config", err)
			} else if err != nil {
				return err
			}
			if s.Package {
				// The registry works without the scanner, and its password must still be printed.
				if err := s.prepareScanner(templates); err != nil {
					cmd.PrintErrf("warning: %v; for scans, set SCAN_URL=https://%s in that file\n", err, s.Address)
				}
			}
			if written, err := local.LoadConfig(s.Config); err == nil { // The start reports any error.
				s.HadRules = errors.As(server.CheckMarker(written), new(exposure.Refusal))
			}
			return templates.ExecuteTemplate(cmd.OutOrStdout(), "steps", &s)
		},
	}
	cmd.Flags().StringVar(&s.Admin, "admin", "admin", "user `name` of the administrator")
	cmd.Flags().BoolVar(&s.Teams, "teams", false, "turn on teams, and give users no permissions outside their teams")
	cmd.Flags().StringVar(&s.TLS, "tls", tlsLetsEncrypt, "`source` of the certificate: letsencrypt, self-signed, proxy, or CERT.pem,KEY.pem")
	cli.OfferValuesOrFiles(cmd, "tls", tlsLetsEncrypt, tlsSelfSigned, tlsProxy)
	cmd.Flags().StringVar(&s.Bucket, "bucket", "", "`URL` of an S3 bucket to back up to, and to recover from on an empty disk, as in s3://images/production")
	cli.PathVar(cmd.Flags(), &s.Config, "config", "", "`file` to write (default: that of the package or the container image, or else ./config.yml)")
	source.AddFlag(cmd)
	return cmd
}

// complete checks the flags, and derives the other fields from them.
func (s *setup) complete(address string) error {
	if err := s.setAddress(address); err != nil {
		return err
	}
	if err := htpasswd.CheckName(s.Admin); err != nil {
		return fmt.Errorf("--admin: %w", err)
	}
	if s.Bucket != "" {
		if _, err := s3.ParseURL(s.Bucket); err != nil {
			return fmt.Errorf("--bucket: %w", err)
		}
	}
	s.Setup = rand.Text()
	if err := s.setPaths(); err != nil {
		return err
	}
	s.Program = os.Args[0]
	path, _ := os.Executable()
	s.Executable = cmp.Or(path, s.Program)
	port, _ := strconv.Atoi(s.Port) // setAddress has validated the port.
	s.NeedsCapability = runtime.GOOS == "linux" && s.TLS != tlsProxy && port < 1024 && os.Geteuid() != 0
	isLoopback := s.Host == "localhost" || net.ParseIP(s.Host).IsLoopback()
	if isLoopback && s.TLS != tlsProxy && !s.Container {
		s.LocalAddr = net.JoinHostPort(s.Host, s.Port)
	}
	return s.setCertificate()
}

var hostName = regexp.MustCompile(`^[a-z0-9_-]+(\.[a-z0-9_-]+)*$`)

func (s *setup) setAddress(address string) error {
	// The error omits the address, which may contain a password.
	invalid := errors.New("HOST must be the name that clients use, with an optional port, such as registry.example.com")
	address = strings.TrimSuffix(strings.TrimPrefix(strings.ToLower(address), "https://"), "/")
	u, err := url.Parse("https://" + address)
	if err != nil || u.Host != address {
		return invalid
	}
	s.Host = u.Hostname()
	if name, err := certs.HostName(s.Host); err == nil {
		s.Host = name
	}
	s.Port = cmp.Or(u.Port(), "443")
	port, err := strconv.ParseUint(s.Port, 10, 16)
	if err != nil || port == 0 || !hostName.MatchString(s.Host) && net.ParseIP(s.Host) == nil {
		return invalid
	}
	s.Address = strings.TrimSuffix(net.JoinHostPort(s.Host, s.Port), ":443")
	s.ImageHost = imagehost.Of("https", s.Address)
	return nil
}

// Command returns the words with which the user's shell runs this program.
func (s *setup) Command() string {
	switch {
	case s.Compose:
		return container.ComposeExec
	case s.Container:
		return "docker exec CONTAINER elliptics-registry"
	}
	return shell.Word(s.Program)
}

// HostIsIP is for the templates.
func (s *setup) HostIsIP() bool { return net.ParseIP(s.Host) != nil }

func (s *setup) setPaths() (err error) {
	if s.Config == "" {
		s.Config = "config.yml"
		if local.Exists(filepath.Dir(local.InstalledConfig)) {
			s.Config = local.InstalledConfig
		}
	}
	if s.Config, err = filepath.Abs(s.Config); err != nil {
		return err
	}
	dir := filepath.Dir(s.Config)
	s.Users = filepath.Join(dir, "htpasswd")
	s.Data = filepath.Join(dir, config.DefaultData)
	switch {
	case !local.IsInstalled(s.Config):
		s.Audit = filepath.Join(dir, "audit.log")
	case local.Exists(local.InstalledLogs): // Only the packages have this directory.
		s.Audit = filepath.Join(local.InstalledLogs, "audit.log")
	}
	if local.IsInstalled(s.Config) {
		s.Data = local.InstalledData
	}
	if s.Config == local.InstalledConfig {
		s.Package = local.Exists(local.InstalledUnit)
		s.Container = !s.Package && container.Inside()
		s.Compose = s.Container && container.ComposePort() != ""
	}
	return nil
}

func (s *setup) setCertificate() error {
	switch s.TLS {
	case tlsProxy:
		return nil
	case tlsSelfSigned:
		s.Certificate = filepath.Join(filepath.Dir(s.Config), "cert.pem")
		s.Key = filepath.Join(filepath.Dir(s.Config), "key.pem")
		return nil
	case tlsLetsEncrypt:
		if _, err := certs.HostName(s.Host); err != nil || s.Port != "443" {
			return fmt.Errorf("the registry can use Let's Encrypt only with a public domain name and port 443; for %s, use --tls self-signed", s.Address)
		}
		return nil
	}
	files := strings.Split(s.TLS, ",")
	if len(files) != 2 {
		return fmt.Errorf("--tls: bad value %q; expected letsencrypt, self-signed, proxy, or two files, as in cert.pem,key.pem", s.TLS)
	}
	for i, path := range []*string{&s.Certificate, &s.Key} {
		file, err := config.ExpandHome(files[i])
		if err != nil {
			return err
		}
		if *path, err = filepath.Abs(file); err != nil {
			return err
		}
	}
	pair, err := credentials.LoadKeyPair(s.Certificate, s.Key)
	if err == nil {
		err = pair.Leaf.VerifyHostname(s.Host)
	}
	if err != nil {
		return fmt.Errorf("--tls: %w", err)
	}
	return nil
}

type newFile struct {
	path   string
	data   []byte
	secret bool
}

// write creates the configuration and the files that it names.
func (s *setup) write(configText []byte, password string) error {
	admin, err := htpasswd.Line(s.Admin, password)
	if err != nil {
		return err
	}
	files := []newFile{{s.Users, admin, true}}
	if s.TLS == tlsSelfSigned {
		tlsFiles, err := s.selfSignedFiles()
		if err != nil {
			return err
		}
		files = append(files, tlsFiles...)
	}
	if err := os.MkdirAll(filepath.Dir(s.Config), 0o755); err != nil {
		return err
	}
	if local.IsDefaultConfig(s.Config) {
		return createAll(files, func() error { return atomicfile.Replace(s.Config, configText) })
	}
	return createAll(append(files, newFile{s.Config, configText, true}), func() error { return nil })
}

// prepareScanner tells the scanner's service how to reach the registry.
func (s *setup) prepareScanner(templates *template.Template) error {
	var text bytes.Buffer
	if err := templates.ExecuteTemplate(&text, "scanner", s); err != nil {
		return err
	}
	return local.CreateFile(scannerSettings, text.Bytes(), true) // A proxy's password may be added.
}

// selfSignedFiles returns a key, its certificate from a new private CA, and the CA's key.
func (s *setup) selfSignedFiles() ([]newFile, error) {
	names := certs.NamesOf(s.Host)
	ca, caKey, err := certs.NewPrivateCA(names)
	if err != nil {
		return nil, err
	}
	public, private, err := certs.NewServerKey()
	if err != nil {
		return nil, err
	}
	chain, err := ca.Issue(names, public)
	if err != nil {
		return nil, err
	}
	return []newFile{{s.Certificate, chain, false}, {s.Key, private, true}, {s.Certificate + caKeySuffix, caKey, true}}, nil
}

// createAll creates the files, and then calls commit. After a failure, it removes the files that it
// has created.
func createAll(files []newFile, commit func() error) (err error) {
	var existing []string
	for _, f := range files {
		if local.Exists(f.path) {
			existing = append(existing, f.path)
		}
	}
	if len(existing) > 0 {
		return fmt.Errorf(`init does not overwrite %s; edit the existing configuration (a new self-signed name also needs "renew-certificate --new-ca"), `+
			"or move the files away to start over without your access rules", strings.Join(existing, ", "))
	}
	for _, f := range files {
		if err := local.CreateFile(f.path, f.data, f.secret); err != nil {
			return err
		}
		defer func() {
			if err != nil {
				_ = os.Remove(f.path) // Report the original error, not a failed cleanup.
			}
		}()
	}
	return commit()
}
