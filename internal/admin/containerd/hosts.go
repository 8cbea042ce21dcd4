package containerd

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/BurntSushi/toml"
)

// findHostsFile returns the path of the hosts.toml that containerd reads for a registry. In each of
// dirs, containerd looks for a subdirectory named after the registry, and then for "_default". For
// host:5000, it tries "host_5000_" first. It stops at the first subdirectory that exists, even if
// that subdirectory has no hosts.toml.
func findHostsFile(dirs []string, registry string) (string, error) {
	names := []string{registry, "_default"}
	if host, port, ok := strings.CutLast(registry, ":"); ok && host != "" {
		names = slices.Insert(names, 0, host+"_"+port+"_")
	}
	for _, dir := range dirs {
		for _, name := range names {
			found := filepath.Join(dir, name)
			if _, err := os.Stat(found); errors.Is(err, fs.ErrNotExist) {
				continue
			} else if err != nil {
				return "", err
			}
			file := filepath.Join(found, "hosts.toml")
			if _, err := os.Stat(file); errors.Is(err, fs.ErrNotExist) {
				return "", fmt.Errorf("containerd finds no mirror of %s in %s: create %s", registry, found, file)
			}
			return file, nil
		}
	}
	return "", fmt.Errorf("containerd has no mirror of %s: create %s", registry, filepath.Join(dirs[0], "_default", "hosts.toml"))
}

// hostsFile is the content of a hosts.toml. The embedded hostSettings are the file's top-level
// settings, which apply only to the address in Server, not to the entries in Host.
type hostsFile struct {
	hostSettings
	Server string                  `toml:"server"`
	Host   map[string]hostSettings `toml:"host"`
}

type hostSettings struct {
	Capabilities []string              `toml:"capabilities"`
	CA           stringList            `toml:"ca"`
	Client       keyPairs              `toml:"client"`
	SkipVerify   bool                  `toml:"skip_verify"`
	Header       map[string]stringList `toml:"header"`
	OverridePath bool                  `toml:"override_path"`
}

// stringList is a string, or a list of strings.
type stringList []string

func (list *stringList) UnmarshalTOML(value any) error {
	for _, v := range asList(value) {
		text, ok := v.(string)
		if !ok {
			return errors.New("expected a string or a list of strings")
		}
		*list = append(*list, text)
	}
	return nil
}

// keyPairs lists the files of client certificates. An entry has either two files, the certificate
// and its key, or one file that contains both. In hosts.toml, ["client.pem", ""] is another way to
// name one file.
type keyPairs []stringList

func (pairs *keyPairs) UnmarshalTOML(value any) error {
	for _, v := range asList(value) {
		var files stringList
		if err := files.UnmarshalTOML(v); err != nil {
			return err
		}
		if _, isPair := v.([]any); isPair && len(files) != 2 {
			return errors.New(`expected pairs such as [["client.crt", "client.key"]]`)
		}
		if len(files) == 2 && files[1] == "" {
			files = files[:1]
		}
		*pairs = append(*pairs, files)
	}
	return nil
}

func asList(value any) []any {
	if list, ok := value.([]any); ok {
		return list
	}
	return []any{value}
}

// host is a server that containerd queries for an image.
type host struct {
	url          *url.URL // the API endpoint; nil for the image's own registry
	capabilities []string // the operations that the host supports, in lower case; empty means all
	header       http.Header
	tls          *tls.Config
}

// readHosts returns the entries of a hosts.toml in the order in which containerd queries them. The
// last entry represents the file's top-level "server" key.
func readHosts(file string, version2 bool) ([]host, error) {
	// When containerd finds an error in the file, it only logs the error, ignores the file, and
	// pulls from the image's own registry. This helper wraps such an error to tell the user so.
	ignored := func(err error) error { return fmt.Errorf("containerd ignores %s: %w", file, err) }
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	var parsed hostsFile
	metadata, err := toml.Decode(string(text), &parsed)
	if err != nil && strings.ContainsRune(string(text), '\u00a0') {
		return nil, ignored(fmt.Errorf("%w; replace its no-break spaces with ordinary spaces", err))
	}
	if err != nil {
		return nil, ignored(err)
	}
	var addresses []string
	var settings []hostSettings
	hasHostTable := false
	for _, key := range metadata.Keys() {
		if name := key[len(key)-1]; !version2 && isMisspelled(name) && (len(key) == 1 || len(key) == 3) {
			return nil, fmt.Errorf("containerd 1 ignores the key %s in %s: write %s", name, file, strings.ToLower(name))
		}
		if key[0] != "host" {
			continue
		}
		hasHostTable = true
		if len(key) > 1 && !slices.Contains(addresses, key[1]) {
			addresses, settings = append(addresses, key[1]), append(settings, parsed.Host[key[1]])
		}
	}
	if !hasHostTable && !version2 && parsed.Server != "" {
		return nil, fmt.Errorf(`containerd 1.6 ignores %s, because it has no host table: add [host."https://mirror.example.com"], or the line [host] at its end`, file)
	}
	addresses, settings = append(addresses, parsed.Server), append(settings, parsed.hostSettings)

	hosts := make([]host, len(addresses))
	for i := range hosts {
		if hosts[i], err = settings[i].host(addresses[i], version2); err != nil {
			return nil, ignored(err)
		}
	}
	// containerd loads the certificates of all entries before it sends any request, so a bad
	// certificate file in one entry makes every pull fail.
	for i := range hosts {
		if hosts[i].tls, err = settings[i].tlsConfig(filepath.Dir(file)); err != nil {
			return nil, fmt.Errorf("containerd cannot pull at all with %s: %w", file, err)
		}
	}
	return hosts, nil
}

// isMisspelled reports whether a key is a known key in mixed case, such as "Server". Our TOML
// parser accepts such a key, but containerd 1 ignores it. Keys in all lower case or all upper case
// do not count as misspelled.
func isMisspelled(key string) bool {
	known := []string{"host", "server", "capabilities", "ca", "client", "skip_verify", "header", "override_path"}
	return slices.Contains(known, strings.ToLower(key)) && key != strings.ToLower(key) && key != strings.ToUpper(key)
}

// host converts the settings of a hosts.toml entry to a host, except for the TLS settings.
func (s *hostSettings) host(address string, version2 bool) (h host, err error) {
	for _, name := range s.Capabilities {
		lower := strings.ToLower(name)
		if !slices.Contains([]string{"pull", "resolve", "push"}, lower) && (lower != "referrers" || !version2) {
			return h, fmt.Errorf(`unknown capability %q; write capabilities = ["pull", "resolve"]`, name)
		}
		h.capabilities = append(h.capabilities, lower)
	}
	h.header = make(http.Header)
	for name, values := range s.Header {
		h.header[http.CanonicalHeaderKey(name)] = values
	}
	if address == "" {
		return h, nil
	}
	if !strings.HasPrefix(address, "http") {
		address = "https://" + address
	}
	if h.url, err = url.Parse(address); err != nil {
		return h, fmt.Errorf("invalid address: %w", errors.Unwrap(err))
	}
	h.url = &url.URL{Scheme: h.url.Scheme, Host: h.url.Host, Path: path.Clean("/" + h.url.Path)}
	if !s.OverridePath && path.Base(h.url.Path) != "v2" {
		h.url = h.url.JoinPath("v2")
	}
	return h, nil
}

// tlsConfig loads the CA and client certificates that an entry of hosts.toml names. Relative paths
// are resolved against dir.
//
// The files must be plain PEM, because containerd accepts nothing else. tlsConfig therefore avoids
// our credentials package, which would also accept other text encodings.
func (s *hostSettings) tlsConfig(dir string) (config *tls.Config, err error) {
	resolve := func(name string) string {
		if filepath.IsAbs(name) {
			return name
		}
		return filepath.Join(dir, name)
	}
	config = &tls.Config{InsecureSkipVerify: s.SkipVerify} //nolint:gosec // The file asks for it.
	for _, files := range s.Client {
		pair, err := tls.LoadX509KeyPair(resolve(files[0]), resolve(files[len(files)-1]))
		if err != nil {
			return nil, fmt.Errorf(`client %s: %w; name one file with the certificate and its key, or write client = [["client.crt", "client.key"]]`, files[0], err)
		}
		config.Certificates = append(config.Certificates, pair)
	}
	if len(s.CA) == 0 {
		return config, nil
	}
	if config.RootCAs, err = x509.SystemCertPool(); err != nil {
		return nil, err
	}
	for _, name := range s.CA {
		pem, err := os.ReadFile(resolve(name))
		if err != nil {
			return nil, fmt.Errorf("ca: %w", err)
		}
		if !config.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("ca: %s contains no certificate in PEM; save it as ASCII text without a byte-order mark", resolve(name))
		}
	}
	return config, nil
}
