package trail

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/s3"
)

// changingBucket calls change between the first listing and its reads.
type changingBucket struct {
	s3.Client
	change func()
}

func (b *changingBucket) List(ctx context.Context, prefix string, visit func(s3.Object) error) error {
	err := b.Client.List(ctx, prefix, visit)
	b.change()
	b.change = func() {}
	return err
}

func TestCopyThatIsReplacedAfterTheListingIsRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, bucket := newWriter(t, ""), newMemory()
		k := newKeeper(w, bucket, backup{owns: true}, 30*day)
		upload := func(tag string) {
			time.Sleep(time.Second)
			w.Record(push(tag))
			require.NoError(t, k.Finish(t.Context()))
		}
		upload("1")
		result := searchIn(t, everything(), Bucket{&changingBucket{bucket, func() { upload("2") }}})
		require.Equal(t, searchIn(t, everything(), Bucket{bucket}).Gaps, result.Gaps)
		require.Equal(t, []string{"2", "1"}, tagsOf(result))

		imported := newDir(t)
		_, err := Import(t.Context(), Bucket{&changingBucket{bucket, func() { upload("3") }}}, imported)
		require.NoError(t, err)
		require.Equal(t, []string{"3", "2", "1"}, tagsOf(searchIn(t, everything(), imported)))
	})
}
