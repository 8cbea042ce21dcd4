//go:build e2e

package e2e

import (
	"bytes"
	"crypto/tls"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

var listeningLine = regexp.MustCompile(`listening on (127\.0\.0\.1:\d+)`)

// swapClient sends the same requests to Distribution and to its replacement.
type swapClient struct {
	*process
	tls      *tls.Config // nil for plain HTTP
	password string      // of the user ann; "" for no login
}

// do returns a response with the status 0 if the connection fails.
func (c swapClient) do(method, path string, body io.Reader) (status int, h http.Header, text []byte) {
	address := c.url(path)
	if c.tls != nil {
		address = "https://" + c.addr + path
	}
	client := &http.Client{Timeout: commandTimeout, Transport: &http.Transport{TLSClientConfig: c.tls, DisableKeepAlives: true}}
	ann := registrytest.New(c.t, "").Via(client).As("ann", c.password)
	response, err := ann.Try(method, address, body, "Accept", manifestType, "Content-Type", manifestType)
	if err != nil {
		return 0, nil, []byte(err.Error())
	}
	return response.StatusCode, response.Header, response.Content
}

func (c swapClient) status(method, path string) int {
	status, _, _ := c.do(method, path, nil)
	return status
}

const swapRepository = "/v2/shop/app/"

// push pushes the image with a seed, and with one layer of the given size in bytes.
func (c swapClient) push(tag string, seed byte, size int64) *image {
	c.t.Helper()
	i := newImage([]blobSource{blobSource{mark: "{}", size: 2}.sum(), blobSource{seed: [32]byte{seed}, size: size}.sum()}, nil)
	for _, blob := range i.blobs {
		_, h, _ := c.do(http.MethodPost, swapRepository+"blobs/uploads/", nil)
		location, err := url.Parse(h.Get("Location"))
		require.NoError(c.t, err)
		status, _, text := c.do(http.MethodPut, location.RequestURI()+"&digest="+blob.digest, blob.content())
		require.Equal(c.t, http.StatusCreated, status, "%s", text)
	}
	status, _, text := c.do(http.MethodPut, swapRepository+"manifests/"+tag, bytes.NewReader(i.manifest))
	require.Equal(c.t, http.StatusCreated, status, "%s", text)
	return i
}

// requireImages pulls each tag or digest completely. A nil image must be missing.
func (c swapClient) requireImages(want map[string]*image) {
	c.t.Helper()
	for reference, i := range want {
		status, _, manifest := c.do(http.MethodGet, swapRepository+"manifests/"+reference, nil)
		if i == nil {
			require.Equal(c.t, http.StatusNotFound, status, reference)
			continue
		}
		require.Equal(c.t, string(i.manifest), string(manifest), reference)
		for _, blob := range i.blobs {
			_, _, content := c.do(http.MethodGet, swapRepository+"blobs/"+blob.digest, nil)
			require.Equal(c.t, blob.digest, digest.FromBytes(content).String(), reference)
		}
	}
}

// swapVolume runs both registries on one directory, without containers.
type swapVolume struct {
	t   *testing.T
	dir string
}

func (v swapVolume) begin(name string) swapClient {
	addr := "127.0.0.1:" + freePort(v.t)
	cmd := exec.Command(program(v.t, name), "serve", "../deploy/container/compat.yml")
	cmd.Args[0] = "registry"
	cmd.Env = []string{
		"OTEL_TRACES_EXPORTER=none", "REGISTRY_HTTP_ADDR=" + addr,
		"REGISTRY_STORAGE_DELETE_ENABLED=true", "REGISTRY_STORAGE_FILESYSTEM_ROOTDIRECTORY=" + v.dir,
	}
	p := begin(v.t, listeningLine, cmd)
	p.addr = addr
	return swapClient{process: p}
}

func (v swapVolume) start(name string) swapClient {
	c := v.begin(name)
	require.NoError(v.t, c.await())
	return c
}

// oldFiles describes all of Distribution's files and directories.
func (v swapVolume) oldFiles() (list []string) {
	require.NoError(v.t, filepath.Walk(filepath.Join(v.dir, "docker"), func(path string, info fs.FileInfo, err error) error {
		if err == nil {
			list = append(list, fmt.Sprint(path, info.Mode(), info.Size(), info.ModTime()))
		}
		return err
	}))
	return list
}

// publicFile writes a file that every user of a container can read.
func publicFile(t *testing.T, content string) string {
	path := filepath.Join(t.TempDir(), "file")
	require.NoError(t, os.WriteFile(path, []byte(content), 0o644))
	return path
}
