//go:build e2e

package e2e

import (
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

// markedBlock returns the code block that follows a comment in a page of the manual.
func markedBlock(t *testing.T, page, comment string) string {
	_, rest, found := strings.Cut(filetest.Read(t, "../docs/"+page), "<!-- "+comment+" -->\n")
	require.True(t, found, "the page has no comment %q", comment)
	return codeBlock.FindStringSubmatch(rest)[2]
}

// markedCommands returns the commands of a marked console block.
func markedCommands(t *testing.T, page, comment string) string {
	commands, _ := splitTranscript(markedBlock(t, page, comment))
	return commands
}

// The drill and the extraction in the manual work as printed, with a key that can only read.
func TestBucketPage(t *testing.T) {
	t.Parallel()
	forEachS3Server(t, func(t *testing.T, s *s3Server) {
		data := t.TempDir()
		p := startWith(t, s.env(s.writer), registryLine, "serve", "--data", data, "--bucket", bucketURL, "--listen", "127.0.0.1:0")
		// The commands must pass over an older snapshot, an earlier state of the tag, and similar
		// names.
		want := newTaggedImage("shop/app", "1.0", 1000, multipartSize)
		for _, images := range [][]taggedImage{
			{newTaggedImage("shop/app", "1.0", 1000)},
			{want, newTaggedImage("shop/app", "0.9", 1000), newTaggedImage("shop/api", "1.0", 1000)},
		} {
			for _, i := range images {
				require.NoError(t, i.push(p.addr))
			}
			must(t, nil, "elliptics-registry", "bucket", "sync", "--data", data)
		}
		p.stop()

		drill := filepath.Join(t.TempDir(), "drill")
		env := append(s.env(s.reader), "PATH="+bin+":"+os.Getenv("PATH"))
		paths := strings.NewReplacer("/tmp/drill", drill, "/etc/default/elliptics-registry", os.DevNull) // The key is in env.
		out := must(t, env, "sh", "-ec", paths.Replace(markedCommands(t, "guide/06-back-up-and-watch.md", "drill")))
		require.Regexp(t, `(?m)^shop/api\s`, out)
		require.Regexp(t, `(?m)^shop/app\s`, out)
		require.NoDirExists(t, drill)

		dir := s.download(t)
		read := func(name string) []byte {
			content, err := os.ReadFile(filepath.Join(dir, name))
			require.NoError(t, err)
			return content
		}
		files := strings.Fields(must(t, nil, "env", "-C", dir, "sh", "-ec", markedCommands(t, "reference/bucket.md", "extract")))
		require.Equal(t, string(want.manifest), string(read("manifest.json")))
		require.Len(t, files, len(want.blobs))
		for n, b := range want.blobs {
			require.Equal(t, b.digest, digestOf(read(files[n])))
		}
	})
}

// Each mistake in the setup gets one line that names the remedy.
func TestBucketSetupErrors(t *testing.T) {
	t.Parallel()
	forEachS3Server(t, func(t *testing.T, s *s3Server) {
		_, err := s.client(t, s.writer).PutObject(t.Context(), bucketName, "production/shared/notes.txt", strings.NewReader("notes"), 5, minio.PutObjectOptions{})
		require.NoError(t, err)
		unknown := s3Key{id: "GK" + strings.Repeat("0", 24), secret: s.writer.secret}
		otherServer := serve(t, "--data", t.TempDir())
		// MinIO checks the policy first, which does not cover the misspelled name.
		missing := map[string]string{
			"garage": `has no bucket "imagse"; create it`,
			"minio":  "s3://imagse/production is denied; correct that URL",
		}[path.Base(t.Name())]
		const empty, works = bucketURL + "/new", "allows every operation"
		for _, c := range []struct {
			name, url string
			env       []string
			want      string
		}{
			{"no mistake", bucketURL + "/first", nil, works},
			{"no region", bucketURL + "/second", []string{"AWS_REGION="}, works},
			{"closed port", empty, []string{"AWS_ENDPOINT_URL=http://127.0.0.1:" + freePort(t)}, "check the endpoint and the network"},
			{"wrong scheme", empty, []string{"AWS_ENDPOINT_URL=https://" + s.addr}, "begin the endpoint with http://"},
			{"other server", empty, []string{"AWS_ENDPOINT_URL=" + otherServer.url("")}, "check that the endpoint is the S3 interface"},
			{"wrong region", empty, []string{"AWS_REGION=eu-west-1"}, fmt.Sprintf("is in the region %q; set bucket.region or AWS_REGION", s.region)},
			{"wrong access key", empty, s.env(unknown), "does not know the access key; check AWS_ACCESS_KEY_ID"},
			{"wrong secret key", empty, []string{"AWS_SECRET_ACCESS_KEY=s3cr3t"}, "rejects the secret key; check AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"},
			{"missing bucket", "s3://imagse/production", nil, missing},
			{"missing bucket and no region", "s3://imagse/production", []string{"AWS_REGION="}, missing},
			{"read-only key", empty, s.env(s.reader), "grant the permission s3:PutObject"},
			{"other content", bucketURL + "/shared", nil, `has other content, such as "notes.txt"; choose an empty prefix`},
		} {
			t.Run(c.name, func(t *testing.T) {
				t.Parallel()
				text := fmt.Appendf(nil, "version: 0.1\nstorage: {elliptics: {embedded: %s}}\nbucket: {url: %s}\n", t.TempDir(), c.url)
				config := filetest.Temp(t, "config.yml", string(text))
				out, err := command(t, slices.Concat(s.env(s.writer), c.env), "elliptics-registry", "check-config", "--connect", "--timeout", "1m", config)
				require.Contains(t, out, c.want)
				if c.want == works {
					require.NoError(t, err)
					return
				}
				require.Equal(t, 1, exitStatus(err))
				require.Equal(t, 1, strings.Count(out, "\n"), out)
			})
		}
	})
}
