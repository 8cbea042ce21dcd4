//go:build e2e

package e2e

import (
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/secrettest"
)

// The tests use the bucket and the prefix of docs/reference/bucket.md.
const (
	bucketName = "images"
	bucketURL  = "s3://" + bucketName + "/production"
)

// s3Key is a set of static credentials.
type s3Key struct{ id, secret, sessionToken string }

// s3Server is a real S3 server on loopback that has the bucket bucketName.
type s3Server struct {
	addr, region   string
	writer, reader s3Key // The reader may only list and get objects.
	permanent      s3Key // may write, and needs no session token
	link           *link // the network between the registry and the server

	admin func(words string) string // runs the command "garage"; nil for MinIO
}

// forEachS3Server runs a parallel subtest with a new server of each kind.
func forEachS3Server(t *testing.T, test func(t *testing.T, s *s3Server)) {
	for name, start := range map[string]func(*testing.T) *s3Server{"garage": startGarage, "minio": startMinIO} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, start(t))
		})
	}
}

func newS3Server(t *testing.T, region string) *s3Server {
	addr := "127.0.0.1:" + freePort(t)
	return &s3Server{addr: addr, region: region, link: newLink(t, addr).listen(t)}
}

// runServer starts a program without the test's environment, and waits until a GET of url has the
// given status.
func runServer(t *testing.T, env []string, url string, status int, path string, args ...string) {
	cmd := exec.Command(path, args...)
	cmd.Env = append([]string{"HOME=" + t.TempDir()}, env...)
	begin(t, regexp.MustCompile(`()`), cmd)
	awaitHTTP(t, url, status)
}

// startGarage creates the bucket and the keys as docs/reference/bucket.md describes.
func startGarage(t *testing.T) *s3Server {
	s, dir := newS3Server(t, "garage"), t.TempDir()
	config := filepath.Join(dir, "garage.toml")
	filetest.Write(t, config, fmt.Sprintf(`metadata_dir = "%[1]s/meta"
data_dir = "%[1]s/data"
db_engine = "lmdb"
replication_factor = 1
rpc_bind_addr = "127.0.0.1:%[2]s"
rpc_public_addr = "127.0.0.1:%[2]s"
rpc_secret = %[3]q
[s3_api]
api_bind_addr = %[4]q
s3_region = %[5]q
`, dir, freePort(t), strings.Repeat("5e", 32), s.addr, s.region))
	env := []string{"GARAGE_CONFIG_FILE=" + config, "RUST_LOG=warn"}
	runServer(t, env, "http://"+s.addr, http.StatusForbidden, program(t, "garage"), "server")
	garage := func(words string) string { return must(t, env, "garage", strings.Fields(words)...) }
	node, _, _ := strings.Cut(garage("node id --quiet"), "@")
	garage("layout assign --zone test --capacity 1G " + node)
	garage("layout apply --version 1")
	garage("bucket create " + bucketName)
	s.admin = garage
	s.writer = s.createGarageKey(t, "registry", "--read --write "+bucketName)
	s.reader = s.createGarageKey(t, "drill", "--read "+bucketName)
	s.permanent = s.writer
	return s
}

// createGarageKey creates a key. Each grant holds arguments of "garage bucket allow".
func (s *s3Server) createGarageKey(t *testing.T, name string, grants ...string) s3Key {
	m := regexp.MustCompile(`(?s)Key ID: +(\w+).*Secret key: +(\w+)`).FindStringSubmatch(s.admin("key create " + name))
	require.NotNil(t, m)
	for _, grant := range grants {
		s.admin("bucket allow " + grant + " --key " + name)
	}
	return s3Key{id: m[1], secret: m[2]}
}

// startMinIO limits the keys to the permissions that docs/reference/bucket.md lists. They are
// temporary keys, because creating a user needs MinIO's own client.
func startMinIO(t *testing.T) *s3Server {
	s, root := newS3Server(t, "eu-test-1"), s3Key{id: "root", secret: secrettest.Password("root")}
	runServer(t, []string{
		"MINIO_ROOT_USER=" + root.id, "MINIO_ROOT_PASSWORD=" + root.secret, "MINIO_SITE_REGION=" + s.region, "MINIO_UPDATE=off", "MINIO_BROWSER=off",
	}, "http://"+s.addr+"/minio/health/cluster", http.StatusOK, program(t, "minio"), "server", "--quiet", "--address", s.addr, t.TempDir())
	require.NoError(t, s.client(t, root).MakeBucket(t.Context(), bucketName, minio.MakeBucketOptions{Region: s.region}))
	createKey := func(policy string) s3Key {
		role, err := credentials.NewSTSAssumeRole("http://"+s.addr, credentials.STSAssumeRoleOptions{
			AccessKey: root.id, SecretKey: root.secret, Location: s.region, Policy: policy,
		})
		require.NoError(t, err)
		key, err := role.GetWithContext(nil)
		require.NoError(t, err)
		return s3Key{key.AccessKeyID, key.SecretAccessKey, key.SessionToken}
	}
	page := readManualPage(t, "docs/reference/bucket.md")
	page.skipTo("json")
	s.writer, s.permanent = createKey(page.next("json")), root
	s.reader = createKey(`{"Version": "2012-10-17", "Statement": [
		{"Effect": "Allow", "Action": ["s3:ListBucket", "s3:GetObject"], "Resource": ["arn:aws:s3:::images", "arn:aws:s3:::images/*"]}]}`)
	return s
}

// client returns an S3 client that bypasses the link.
func (s *s3Server) client(t *testing.T, key s3Key) *minio.Client {
	c, err := minio.New(s.addr, &minio.Options{Creds: credentials.NewStaticV4(key.id, key.secret, key.sessionToken), Region: s.region})
	require.NoError(t, err)
	return c
}

// env returns the variables that connect a registry to the server. They override every setting that
// could select another server.
func (s *s3Server) env(key s3Key) []string {
	return []string{
		"AWS_ENDPOINT_URL=http://" + s.link.addr, "AWS_REGION=" + s.region, "AWS_ENDPOINT_URL_S3=", "AWS_DEFAULT_REGION=", "AWS_CA_BUNDLE=",
		"AWS_ACCESS_KEY_ID=" + key.id, "AWS_SECRET_ACCESS_KEY=" + key.secret, "AWS_SESSION_TOKEN=" + key.sessionToken,
	}
}

// download copies the objects below bucketURL to a new directory.
func (s *s3Server) download(t *testing.T) string {
	c, dir := s.client(t, s.reader), t.TempDir()
	for o := range c.ListObjectsIter(t.Context(), bucketName, minio.ListObjectsOptions{Recursive: true}) {
		require.NoError(t, o.Err)
		require.NoError(t, c.FGetObject(t.Context(), bucketName, o.Key, filepath.Join(dir, o.Key), minio.GetObjectOptions{}))
	}
	return filepath.Join(dir, filepath.Base(bucketURL))
}
