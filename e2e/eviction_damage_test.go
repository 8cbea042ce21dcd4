//go:build e2e

package e2e

import (
	"bytes"
	"io"
	"net/http"
	"slices"
	"testing"

	"github.com/minio/minio-go/v7"
	"github.com/stretchr/testify/require"
)

// objectKey returns the key of a blob's only object.
func (s *s3Server) objectKey(t *testing.T, b blobSource) string {
	objects := slices.Collect(s.client(t, s.reader).ListObjectsIter(t.Context(), bucketName, minio.ListObjectsOptions{Prefix: b.objectPrefix()}))
	require.Len(t, objects, 1)
	require.NoError(t, objects[0].Err)
	return objects[0].Key
}

// rewrite changes the content of a blob's object.
func (s *s3Server) rewrite(t *testing.T, b blobSource, change func([]byte) []byte) {
	data, err := io.ReadAll(b.content())
	require.NoError(t, err)
	data = change(data)
	_, err = s.client(t, s.permanent).PutObject(t.Context(), bucketName, s.objectKey(t, b), bytes.NewReader(data), int64(len(data)), minio.PutObjectOptions{})
	require.NoError(t, err)
}

func (s *s3Server) corrupt(t *testing.T, b blobSource) {
	s.rewrite(t, b, func(data []byte) []byte { data[len(data)/3] ^= 1; return data })
}

func (s *s3Server) truncate(t *testing.T, b blobSource) {
	s.rewrite(t, b, func(data []byte) []byte { return data[:len(data)-1] })
}

func (s *s3Server) empty(t *testing.T, b blobSource) {
	s.rewrite(t, b, func([]byte) []byte { return nil })
}

func (s *s3Server) remove(t *testing.T, b blobSource) {
	require.NoError(t, s.client(t, s.permanent).RemoveObject(t.Context(), bucketName, s.objectKey(t, b), minio.RemoveObjectOptions{}))
}

// A lost or damaged object is never served as complete. It is reported, and the next push of its
// image repairs the bucket.
func TestEvictionOfDamagedObjects(t *testing.T) {
	t.Parallel()
	forEachS3Server(t, func(t *testing.T, s *s3Server) {
		b := newBucketServer(t, s, roomyDisk, smallLocal)
		b.startAll()
		const uncacheable = 5 << 20
		cases := []struct {
			damage func(*testing.T, blobSource)
			size   int64
			ranges string
		}{
			{s.remove, layerSize, ""},
			{s.truncate, layerSize, ""},
			{s.empty, layerSize, ""},
			{s.corrupt, layerSize, ""},
			{s.corrupt, layerSize, "bytes=0-"},
			{s.corrupt, uncacheable, ""},
			{s.corrupt, uncacheable, "bytes=0-"},
			{s.truncate, uncacheable, "bytes=0-"},
		}
		var images []taggedImage
		for n, c := range cases {
			images = append(images, newTaggedImage("shop/app", string(rune('a'+n)), c.size))
			require.NoError(t, images[n].push(b.server().addr))
		}
		b.pushImages("shop/new", residentLayers)
		b.awaitEvicted(len(images))

		for n, c := range cases {
			i := images[n]
			c.damage(t, i.layer())
			require.Contains(t, []int{brokenOff, http.StatusNotFound}, i.pullLayer(t, b.server().addr, c.ranges), "case %d", n)
			require.Equal(t, http.StatusNotFound, i.pullLayer(t, b.server().addr, c.ranges), "case %d", n)
			requireLog(t, b.server(), i.layer().objectPrefix()[len("production/"):])
		}
		b.awaitStatus("the losses are reported", func(s bucketStatus) bool { return s.ProblemCount >= len(images) && s.State == "needs attention" })

		for _, i := range images {
			require.NoError(t, i.pushMissing(b.server().addr))
		}
		requireImages(t, b.server(), images...)
		require.Contains(t, b.run("bucket", "sync"), "in sync")
		drill := newBucketServer(t, s, roomyDisk, "")
		drill.run("restore", bucketURL, "--drill")
		drill.startAll()
		requireImages(t, drill.server(), images...)
	})
}

// With a wrong location or credential, evicted layers get 503. They are served again as soon as the
// mistake is corrected.
func TestEvictionWithWrongSettings(t *testing.T) {
	t.Parallel()
	forEachS3Server(t, func(t *testing.T, s *s3Server) {
		b := newBucketServer(t, s, roomyDisk, smallLocal)
		b.startAll()
		evicted, resident := b.pushEvicted(1)
		b.server().stop()
		other := newBucketServer(t, s, roomyDisk, "")
		other.setBucket(bucketURL+"/other", "")
		other.startAll()
		other.run("bucket", "sync")
		other.server().stop()

		wrongSecret := s.writer
		wrongSecret.secret = "s3cr3t"
		for _, c := range []struct {
			url  string
			key  s3Key
			want string
		}{
			{"s3://imagse/production", s.permanent, `has no bucket "imagse"`},
			{bucketURL + "/empty", s.writer, "does not have this registry's evicted layers"},
			{bucketURL + "/other", s.writer, "holds the backup of another registry"},
			{bucketURL, wrongSecret, "rejects the secret key"},
		} {
			b.env = s.env(c.key)
			b.setBucket(c.url, smallLocal)
			b.startAll()
			out, status := b.tool(0, "bucket", "sync")
			require.NotZero(t, status, out)
			require.Contains(t, out, c.want)
			require.Equal(t, http.StatusServiceUnavailable, evicted[0].pullLayer(t, b.server().addr, ""), c.want)
			requireImages(t, b.server(), resident...)
			b.server().stop()
			require.NotContains(t, b.server().output(), "quarantined")
		}
		b.env = s.env(s.writer)
		b.startAll()
		requireImages(t, b.server(), evicted...)
		require.Contains(t, b.run("bucket", "sync"), "in sync")
	})
}
