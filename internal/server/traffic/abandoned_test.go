package traffic

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestOnlyRepeatedAttemptsCountAsFailingUploads(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		seconds []int
		want    []string
	}{
		"retries for a minute":     {[]int{0, 10, 20, 35, 50, 60}, []string{"ci"}},
		"retries for less":         {[]int{0, 10, 20, 30, 40, 50}, nil},
		"the five slots of Docker": {[]int{0, 30, 60, 90, 120}, nil},
		"two images at once":       {[]int{0, 0, 0, 0, 1, 1, 90, 90, 90, 91}, nil},
	} {
		var uploads []startedUpload
		for _, s := range c.seconds {
			uploads = append(uploads, startedUpload{user: "ci", repository: "app", at: time.Unix(int64(s), 0)})
		}
		require.Equal(t, c.want, failingUsers(uploads, time.Minute), name)
	}
}

func TestUploadsOfAUserWhoPushesCountByRepository(t *testing.T) {
	t.Parallel()
	var scattered, together []startedUpload
	for i := range int64(FailedAttempts) {
		u := startedUpload{user: "ci", repository: "app", at: time.Unix(20*i, 0), hasPushedElsewhere: true}
		together = append(together, u)
		u.repository = fmt.Sprint(i)
		scattered = append(scattered, u)
	}
	require.Empty(t, failingUsers(scattered, time.Minute))
	require.Equal(t, []string{"ci"}, failingUsers(together, time.Minute))
}
