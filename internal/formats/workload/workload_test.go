package workload

import (
	"fmt"
	"io"
	"runtime"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/stretchr/testify/require"
	"golang.org/x/text/encoding/unicode"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

var hash = strings.Repeat("0123456789abcdef", 4)

func pod(image, id string) string {
	return fmt.Sprintf(`{"spec": {"containers": [{"image": %q, "name": "a"}], "volumes": [{"configMap": {"items": [{"key": "k"}]}}]},
		"status": {"containerStatuses": [{"image": "ignored", "imageID": %q, "name": "a"}]}}`, image, strings.ReplaceAll(id, "HASH", hash))
}

// mounting returns a pod with an image volume, as with the feature gate ImageVolumeWithDigest.
func mounting(image, id string) string {
	return fmt.Sprintf(`{"spec": {"volumes": [{"image": {"reference": %q}, "name": "a"}]},
		"status": {"containerStatuses": [{"name": "a", "volumeMounts": [{"name": "b"}, {"volumeStatus": {"image": {"imageRef": %q}}, "name": "a"}]}]}}`, image, id)
}

func TestRead(t *testing.T) {
	const tag = "r.test/app:1"
	pinned := "r.test/app@sha256:" + hash
	for name, c := range map[string]struct {
		input string
		want  List
	}{
		"containerd and CRI-O":     {pod(tag, "r.test/app@sha256:HASH"), List{References: []string{tag, pinned}}},
		"Docker":                   {pod(tag, "docker-pullable://r.test/app@sha256:HASH"), List{References: []string{tag, pinned}}},
		"ID of Docker":             {pod(tag, "docker://sha256:HASH"), List{References: []string{tag}, IDs: []string{"sha256:" + hash}}},
		"ID of CRI-O":              {pod(tag, "HASH"), List{References: []string{tag}, IDs: []string{hash}}},
		"pending":                  {pod("alpine", ""), List{References: []string{"docker.io/library/alpine:latest"}}},
		"another name":             {pod(tag, "s.test/copy@sha256:HASH"), List{References: []string{tag, pinned, "s.test/copy@sha256:" + hash}, Inferred: []string{pinned}}},
		"confirmed by another pod": {pod(tag, "s.test/copy@sha256:HASH") + pod(pinned, ""), List{References: []string{tag, pinned, "s.test/copy@sha256:" + hash}}},
		"Amazon ECS":               {`{"tasks": [{"containers": [{"image": "r.test/app:1", "imageDigest": "sha256:` + hash + `"}]}]}`, List{References: []string{tag, pinned}}},
		"Knative":                  {`{"spec": {"containers": [{"image": "r.test/app:1"}]}, "status": {"containerStatuses": [{"imageDigest": "` + pinned + `"}]}}`, List{References: []string{tag, pinned}}},
		"Argo Workflows":           {`{"spec": {"templates": [{"container": {"image": "r.test/app:1"}}, {"script": {"image": "r.test/app:2"}}]}}`, List{References: []string{tag, "r.test/app:2"}}},
		"outside of a container":   {`{"spec": {"image": "r.test/app:2", "a": {"image": "r.test/app:1"}}}` + pod(tag, ""), List{References: []string{tag}, Ignored: []string{"r.test/app:2"}}},
		"first page":               {`{"metadata": {"continue": "x"}, "items": [{"metadata": {}}, ` + pod(tag, "") + "]}", List{References: []string{tag}, Partial: true}},
		"all pages":                {`{"metadata": {"continue": "x"}, "items": [` + pod(tag, "") + `]} {"metadata": {}, "items": []}`, List{References: []string{tag}}},
		"tag and digest":           {pod(tag+"@sha256:"+hash, ""), List{References: []string{pinned}}},
		"typo":                     {"[" + pod(tag, "") + "," + pod("r.test/App", "") + "]", List{References: []string{tag}, Invalid: []string{"r.test/App"}}},
		"several commands":         {`{"items": []} {"items": [` + pod(tag, "") + "]}", List{References: []string{tag}}},
		"image volume":             {`{"spec": {"volumes": [{"image": {"reference": "r.test/app:1"}}]}}`, List{References: []string{tag}}},
		"mounted digest":           {mounting(tag, pinned), List{References: []string{tag, pinned}}},
		"mounted by another name":  {mounting(tag, "s.test/copy@sha256:"+hash), List{References: []string{tag, pinned, "s.test/copy@sha256:" + hash}, Inferred: []string{pinned}}},
		"seccomp profile of a pod": {`{"spec": {"securityContext": {"seccompProfile": {"type": "OCI", "oci": {"ref": "` + pinned + `"}}}}}`, List{References: []string{pinned}}},
		"seccomp profile of a container": {
			`{"containers": [{"securityContext": {"seccompProfile": {"oci": {"ref": "` + pinned + `"}}}, "image": "r.test/app:1"}]}`, List{References: []string{tag, pinned}},
		},
		"custom resource": {`{"spec": {"roles": [{"template": {"spec": {"initContainers": [{"image": "r.test/app:1"}]}}}]}}`, List{References: []string{tag}}},
		"lines":           {"\n r.test/app:1 \r\n0123456789ab\nr.test/app:1", List{References: []string{tag}, IDs: []string{"0123456789ab"}}},
	} {
		for encoding, input := range encodings(t, c.input) {
			got, err := Read(iotest.OneByteReader(strings.NewReader(input)))
			require.NoError(t, err, "%s in %s", name, encoding)
			require.Equal(t, c.want, *got, "%s in %s", name, encoding)
		}
	}
}

// The file has a pod, a Deployment without replicas, and a suspended CronJob, as kubectl 1.34 has
// printed them on a node with containerd.
func TestOutputOfKubectl(t *testing.T) {
	output := filetest.Read(t, "testdata/kubectl.json")
	const app = "10.200.0.1:30500/app"
	want := []string{app + ":scaled-down", app + ":serving", app + ":suspended", app + "@sha256:3016dc35a978f681159616f0c5f2e456c9aecf0ee6cf5692a9c9198d7f5a7c99"}
	for encoding, input := range encodings(t, output) {
		got, err := Read(strings.NewReader(input))
		require.NoError(t, err, encoding)
		require.Equal(t, List{References: want}, *got, encoding)
	}
}

// encodings returns a text as different shells save it.
func encodings(t *testing.T, text string) map[string]string {
	windows := strings.ReplaceAll(text, "\n", "\r\n")
	all := map[string]string{"UTF-8": text, "CRLF": windows, "UTF-8 with a BOM": "\ufeff" + windows}
	for name, order := range map[string]unicode.Endianness{"UTF-16LE": unicode.LittleEndian, "UTF-16BE": unicode.BigEndian} {
		encoded, err := unicode.UTF16(order, unicode.UseBOM).NewEncoder().String(windows)
		require.NoError(t, err)
		all[name] = encoded
	}
	return all
}

func TestMalformedInputIsRefused(t *testing.T) {
	for input, message := range map[string]string{
		"":                                     "names no image",
		" \r\n":                                "names no image",
		`{"items": [], "kind": "List"}`:        "names no image",
		`[{"Config": {"Image": "alpine"}}]`:    "one reference on each line",
		"0123456789ab":                         "names no image",
		"alpine\nerror: forbidden\n":           "line 2",
		"apiVersion: v1\nitems:":               "kubectl get -o json",
		pod("a", "") + "\nError from server":   "not valid JSON",
		`{"items": [` + pod("a", "") + `,]}`:   "not valid JSON",
		"a\x00l\x00p\x00i\x00n\x00e\x00\n\x00": "line 1",
	} {
		_, err := Read(strings.NewReader(input))
		require.ErrorContains(t, err, message, input)
	}
	complete := `{"items": [` + pod("a", "") + "," + pod("b", "") + "]}"
	for n := 1; n < len(complete); n++ {
		_, err := Read(strings.NewReader(complete[:n]))
		require.ErrorContains(t, err, "incomplete", complete[:n])
	}
}

// endless repeats the results of a function.
type endless struct {
	next    func(n int) string
	n       int
	pending string
}

func (e *endless) Read(p []byte) (int, error) {
	if e.pending == "" {
		e.n++
		e.pending = e.next(e.n)
	}
	n := copy(p, e.pending)
	e.pending = e.pending[n:]
	return n, nil
}

func TestEndlessInputIsRefused(t *testing.T) {
	longtest.Skip(t)
	racetest.SkipSequential(t)
	repeat := func(text string) func(int) string { return func(int) string { return strings.Repeat(text, 1000) } }
	for _, c := range []struct {
		start, message string
		next           func(int) string
	}{
		{"", "longer than 1024 bytes", repeat("a")},
		{"", "2000000 containers or lines", repeat("alpine\n")},
		{"", "20000 different references", func(n int) string { return fmt.Sprintln("alpine:" + fmt.Sprint(n)) }},
		{"[", "20000 different references", func(n int) string { return pod(fmt.Sprint("Typo/A", n), "") + "," }},
		{"[", "2000000 containers or lines", repeat("{},")},
		{`{"a": "`, "more than 8 MiB", repeat("a")},
		{`{"a": [`, "more than 8 MiB", repeat(`{"b": 1},`)},
		{"{", "more than 8 MiB", repeat(" ")},
		{"", "not valid JSON", repeat("[")},
	} {
		_, err := Read(io.MultiReader(strings.NewReader(c.start), &endless{next: c.next}))
		require.ErrorContains(t, err, c.message)
	}
}

func TestLongNamesAreNotKeptInMemory(t *testing.T) {
	const names, size = 30, 1 << 20
	var input []io.Reader
	padding := strings.Repeat("a", size)
	for i := range names {
		input = append(input, strings.NewReader(fmt.Sprintf(`{"containers": [{"image": "%d`, i)), strings.NewReader(padding), strings.NewReader(`"}]}`))
	}
	list, err := Read(io.MultiReader(append(input, strings.NewReader(pod("a", "")))...))
	require.NoError(t, err)
	var memory runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&memory)
	require.Less(t, memory.HeapAlloc, uint64(names*size/2))
	require.Len(t, list.Invalid, names)
}

func TestMistakesHideLogins(t *testing.T) {
	for text, shown := range map[string]string{
		"https://bob:s3cr3t@host/base:1": "https://xxxxx@host/base:1",
		"bob:s3@c/r3t@host/base":         "xxxxx@host/base",
		"host/base@sha256:short":         "host/base@sha256:short",
	} {
		_, err := Read(strings.NewReader(text))
		require.ErrorContains(t, err, `"`+shown+`"`)
		_, err = ParseReference(text)
		require.ErrorContains(t, err, `"`+shown+`"`)
		list, err := Read(strings.NewReader("[" + pod("r.test/app:1", "") + "," + pod(text, "") + "]"))
		require.NoError(t, err)
		require.Equal(t, []string{shown}, list.Invalid)
	}
}

// The server parses the references again, and must arrive at the same images.
func FuzzRead(f *testing.F) {
	for _, seed := range []string{pod("a:1", "docker-pullable://b@sha256:HASH"), `{"items": [{"containers": [1, null]}]}`, "a\r\n[::1]:5/b:1", "\xff\xfea\x00", "LOCALHOST/a"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, input string) {
		list, err := Read(strings.NewReader(input))
		if err != nil {
			require.NotContains(t, err.Error(), "\n")
			return
		}
		require.NotEmpty(t, list.References)
		for _, text := range list.References {
			r, err := ParseReference(text)
			require.NoError(t, err)
			require.Equal(t, text, r.String())
		}
	})
}
