package containerd

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/distribution/reference"
	"oras.land/oras-go/v2/registry/remote/auth"
)

// patience is how long a mirror may take to answer: it may have to ask upstream.
const patience = 30 * time.Second

// mediaTypes are the manifests that containerd accepts.
const mediaTypes = "application/vnd.oci.image.index.v1+json, application/vnd.docker.distribution.manifest.list.v2+json, " +
	"application/vnd.oci.image.manifest.v1+json, application/vnd.docker.distribution.manifest.v2+json"

var errLogin = errors.New("refuses to serve it without a login: containerd has none for mirrors, so let anonymous clients pull it")

// Asked is what a mirror answered.
type Asked struct {
	Mirror string // its address
	Err    error  // why containerd does not get the image there
}

// FindImage asks the mirrors that containerd would ask for an image, such as
// docker.io/library/alpine:3, until one has it, and never the image's own registry. It
// returns the hosts.toml that names them.
func FindImage(ctx context.Context, hostsDirs []string, image reference.Named) (file string, asked []Asked, err error) {
	file, err = hostsFile(hostsDirs, reference.Domain(image))
	if err != nil {
		return "", nil, err
	}
	mirrors, err := readMirrors(file)
	if err != nil {
		return file, nil, err
	}
	for _, m := range mirrors {
		err := m.find(ctx, image)
		asked = append(asked, Asked{strings.TrimSuffix(m.url.String(), "/v2"), err})
		if err == nil {
			break
		}
	}
	return file, asked, nil
}

// find resolves an image as containerd does. Mirrors get no login, except in a header.
func (m *mirror) find(ctx context.Context, image reference.Named) error {
	if len(m.capabilities) > 0 && !slices.Contains(m.capabilities, "resolve") {
		return errors.New(`is not asked for tags: add "resolve" to its capabilities`)
	}
	var version string
	switch image := reference.TagNameOnly(image).(type) {
	case reference.Digested:
		version = string(image.Digest())
	case reference.Tagged:
		version = image.Tag()
	}
	u := m.url.JoinPath(reference.Path(image), "manifests", version)
	u.RawQuery = "ns=" + reference.Domain(image)
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodHead, u.String(), http.NoBody)
	if err != nil {
		return err
	}
	req.Header = m.header.Clone()
	req.Header.Set("Accept", mediaTypes)
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: m.tls}
	defer transport.CloseIdleConnections()
	resp, err := (&auth.Client{Client: &http.Client{Transport: transport}}).Do(req)
	if err != nil {
		return explain(err)
	}
	defer resp.Body.Close()
	_, _ = io.Copy(io.Discard, io.LimitReader(resp.Body, 64<<10))
	switch resp.StatusCode {
	case http.StatusOK:
		return nil
	case http.StatusUnauthorized, http.StatusForbidden:
		return errLogin
	case http.StatusNotFound:
		return fmt.Errorf("does not have it: see whether it mirrors %s, and whether the image exists", reference.Domain(image))
	default:
		return fmt.Errorf("answers with status %s", resp.Status)
	}
}

// explain says what to change when a mirror cannot be asked.
func explain(err error) error {
	var unknown x509.UnknownAuthorityError
	var name x509.HostnameError
	var plain tls.RecordHeaderError
	switch {
	case errors.Is(err, auth.ErrBasicCredentialNotFound):
		return errLogin
	case errors.As(err, &unknown):
		return errors.New("has a certificate that is not trusted: name that of its authority as ca")
	case errors.As(err, &name):
		return fmt.Errorf("has a certificate for another name: %w", name)
	case errors.As(err, &plain), errors.Is(err, http.ErrSchemeMismatch):
		return errors.New("has no TLS: write http:// before its name")
	}
	var request *url.Error
	if errors.As(err, &request) {
		err = request.Err
	}
	return fmt.Errorf("cannot be asked: %w", err)
}
