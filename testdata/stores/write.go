// Command stores writes the archives in this directory. Each holds a store filled by an earlier
// version, with that version's responses. README.md explains how to run it.
package main

import (
	"archive/tar"
	"bufio"
	"bytes"
	"cmp"
	"compress/gzip"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"
)

// Contents is the format of NAME.json: the earlier version's responses for the store in
// NAME.tar.gz.
type Contents struct {
	// Answers are the registry's responses, which later versions must reproduce byte for byte.
	Answers []Answer `json:"answers"`
	// Deleted holds the responses for an image from before it was deleted.
	Deleted []Answer `json:"deleted"`
	// Undelete is the reference that restores that image.
	Undelete string `json:"undelete"`
	// Histories holds the output of the history command, by tag.
	Histories map[string]json.RawMessage `json:"histories,omitempty"`
	Upload    Upload                     `json:"upload"`
	// Tokens are accepted as passwords.
	Tokens []Token `json:"tokens,omitempty"`
	// Follow holds the status of the followed source.
	Follow *FollowCounts `json:"follow,omitempty"`
	// Revoked is the secret of a revoked token.
	Revoked string  `json:"revoked,omitempty"`
	Pages   []Page  `json:"pages,omitempty"`
	Backup  *Backup `json:"backup,omitempty"`
	// BackedUpPages are pages that a registry also shows after it was restored from the bucket.
	BackedUpPages []Page     `json:"backed_up_pages,omitempty"`
	Decisions     *Decisions `json:"decisions,omitempty"`
	Cleanup       *Cleanup   `json:"cleanup,omitempty"`
	// Untagged holds, by digest, the time at which retention first found an image untagged.
	Untagged map[string]time.Time `json:"untagged,omitempty"`
	// Healed is the digest of a blob that was repaired from the bucket.
	Healed   string    `json:"healed,omitempty"`
	Accounts *Accounts `json:"accounts,omitempty"`
	Teams    *Teams    `json:"teams,omitempty"`
	Damage   *Damage   `json:"damage,omitempty"`
	// IssuerUsers are also among the members of Teams.
	IssuerUsers []IssuerUser `json:"issuer_users,omitempty"`
	// Pulls holds the pull counts of library/hello, by date.
	Pulls map[string]int `json:"pulls,omitempty"`
	// DownSince is the start of downtime that ended just before Archived.
	DownSince  time.Time   `json:"down_since,omitzero"`
	Truncation *Truncation `json:"truncation,omitempty"`
	// Promotion is when the repository hq/shop/app was promoted.
	Promotion *Period `json:"promotion,omitempty"`
	// Return is when an import brought back the tag app:returned.
	Return *Period `json:"return,omitempty"`
	// OriginalPush is when library/imported:1.0 was pushed to the registry that exported it.
	OriginalPush *Period  `json:"original_push,omitempty"`
	Trail        []Search `json:"trail,omitempty"`
	// Withheld holds the responses for a cached image from when "private" still listed it.
	Withheld []Answer `json:"withheld,omitempty"`
	// Pinned is the digest of the image in library/pinned that a killed push has pinned.
	Pinned string `json:"pinned,omitempty"`
	// Remembered is the path of the data directory in the marker of --remember.
	Remembered string  `json:"remembered,omitempty"`
	Blocks     *Blocks `json:"blocks,omitempty"`
	// DigestTagged is the digest of the image in library/promoted that only its digest tag keeps.
	DigestTagged string `json:"digest_tagged,omitempty"`
	// Queued holds the bodies of the waiting webhook events in their order, by the receiver's URL.
	Queued map[string][]string `json:"queued,omitempty"`
	// Unreported is the tag of hq/shop/app that the follower's first copy has hidden from webhooks.
	Unreported string   `json:"unreported,omitempty"`
	SignIns    []SignIn `json:"sign_ins,omitempty"`
	// Condemned is the digest of a blob in library/hello whose deletion a collection has begun.
	Condemned string `json:"condemned,omitempty"`
	// Archived is when the archive was written.
	Archived time.Time `json:"archived"`
}

// Answer is a recorded response to a GET.
type Answer struct {
	Path   string `json:"path"`
	Type   string `json:"type"`
	Digest string `json:"digest,omitempty"` // Docker-Content-Digest
	Size   int    `json:"size"`
	SHA256 string `json:"sha256"`         // the hash of the body
	Body   string `json:"body,omitempty"` // omitted for blobs
}

// Upload is an unfinished upload. Sending Rest completes it.
type Upload struct {
	Repository string `json:"repository"`
	Location   string `json:"location"` // without scheme and host
	Stored     int    `json:"stored"`
	Rest       string `json:"rest"`
	Digest     string `json:"digest"`
}

const (
	user, password = "anna", "secret"
	administrator  = "boris" // has the same password
	hash           = "$2a$04$UGKPEvudnjiswNxSsBVpeeKqCHHKEel1FYvDe8COlgJh7ecEhmvre"
	users          = user + ":" + hash + "\n" + administrator + ":" + hash + "\n"

	common = `version: 0.1
log: {level: error, keep: 36500d, accesslog: {disabled: true}}
http: {addr: "127.0.0.1:0"}
storage:
  delete: {enabled: true}
  maintenance: {uploadpurging: {enabled: false}}
`
	authConfig = "auth: {htpasswd: {realm: fixture, path: users}}\n"
	// The first version does not support policies.
	configFirst = common + `  elliptics: {embedded: data, namespace: FIXTURE}
` + authConfig
	config = common + `  elliptics: {embedded: data, namespace: FIXTURE, hosts: [` + runningHost + `]}
auth: {htpasswd: {realm: fixture, path: users}, accounts: {groups: [developers]}, ` + issuerConfig + `}
policy:
  immutable:
    - {name: releases, repositories: ["team/**"], tags: ["v*"]}
  quotas:
    - {name: team, prefix: team, bytes: 1GiB}
` + pullConfig + teamsConfig + accessConfig + `mirror:
  registries:
    - {name: upstream.example.com, url: "` + nobody + `", username: ` + user + `, password: ` + password + `, private: ["**"], check: 1s, delay: 36500d}
` + followConfig + bucketConfig
	nobody = "http://127.0.0.1:1" // nothing listens here, which simulates an upstream that is down
)

// writers holds the function that fills each kind of store.
var writers = map[string]func(program, dir string) Contents{
	"":          writeStandalone,
	"first":     writeFirst,
	"cluster":   writeCluster,
	"volume":    writeVolume,
	"group":     writeGroup,
	"aged":      writeAged,
	"resumed":   writeResumed,
	"damaged":   writeDamaged,
	"repaired":  writeRepaired,
	"replicas":  writeReplicas,
	"copied":    writeCopied,
	"promoted":  writePromoted,
	"truncated": writeTruncated,
	"rebuilt":   writeRebuilt,
	"returned":  writeReturned,
	"killed":    writeKilled,
	"logins":    writeLogins,
	"cache":     writeCache,
	"password":  writePassword,
	"pinned":    writePinned,
	"queued":    writeQueued,
	"driver":    writeDriver,

	"interrupted": writeInterrupted,
	"signins":     writeSignIns,
	"outdated":    writeOutdated,
}

func main() {
	log.SetFlags(0)
	var kind string
	if len(os.Args) == 4 {
		kind = os.Args[3]
	}
	write := writers[kind]
	if len(os.Args) < 3 || len(os.Args) > 4 || write == nil {
		log.Fatal("usage: go run ./testdata/stores PROGRAM NAME [KIND], with a kind from README.md")
	}
	program, err := filepath.Abs(os.Args[1])
	check(err)
	dir, err := os.MkdirTemp("", "store-")
	check(err)
	defer os.RemoveAll(dir)

	state, err := os.MkdirTemp("", "state-")
	check(err)
	defer os.RemoveAll(state)
	check(os.Setenv("XDG_STATE_HOME", state)) // for the default marker of --remember

	contents := write(program, dir)
	contents.Archived = time.Now().UTC()
	check(pack(dir, os.Args[2]+".tar.gz"))
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	e.SetIndent("", "  ")
	check(e.Encode(contents))
	check(os.WriteFile(os.Args[2]+".json", b.Bytes(), 0o644))
}

// writeFirst fills a store with the first version, which has no policies, histories, or tokens.
func writeFirst(program, dir string) Contents {
	configure(dir, configFirst)
	w := &writer{first: true}
	defer w.start(program, dir)()
	w.push()
	return w.found
}

// writeStandalone fills the store of a single registry.
func writeStandalone(program, dir string) Contents {
	upstream, stopUpstream := mirrored(program)
	defer stopUpstream()
	source := startSource(program, dir)
	defer source.stop()
	bucket := startBucket()
	defer bucket.Close()
	configure(dir, whileFilling(config, upstream, source, bucket))
	w := new(writer)
	stop := w.start(program, dir)
	w.fill(program, dir, upstream, source, bucket)
	stop()
	addOldTrail(program, dir)
	stop = w.start(program, dir)
	w.recordPages()
	w.recordTrail(dir, 3)
	stop()
	bucket.save(dir)
	configure(dir, config)
	return w.found
}

// whileFilling returns the configuration with which a store is filled.
func whileFilling(config string, upstream *writer, s *source, b *bucketServer) string {
	config = strings.Replace(config, laterAdmin, "", 1)
	return b.connect(s.connect(strings.ReplaceAll(config, nobody, upstream.base)))
}

// configure writes the configuration of a registry, and the files that it names.
func configure(dir, text string) {
	check(os.WriteFile(filepath.Join(dir, "registry.yml"), []byte(text), 0o600))
	check(os.WriteFile(filepath.Join(dir, "users"), []byte(users), 0o600))
	check(os.WriteFile(filepath.Join(dir, "credentials"), []byte(credentials), 0o600))
	check(os.WriteFile(filepath.Join(dir, issuerKeys), issuerKeySet(), 0o600))
}

// output runs the program in dir and returns its standard output.
func output(program, dir string, args ...string) []byte {
	cmd := exec.Command(program, args...)
	cmd.Dir, cmd.Stderr = dir, os.Stderr
	out, err := cmd.Output()
	check(err)
	return out
}

// fill uses every feature that stores data, and records the results.
func (w *writer) fill(program, dir string, upstream *writer, s *source, b *bucketServer) {
	w.found.Histories = make(map[string]json.RawMessage)
	w.pushEvictable()
	w.follow(program, dir, s)
	w.purge(program, dir, b)
	scanner := w.scanner(program, dir)
	w.scan(scanner)
	w.decide(program, dir, scanner)
	w.reportRunning()
	w.recordRunning()
	w.delayTag(upstream)
	w.cleanUp()
	w.manageTeams(program, dir)
	w.manageTeamRetention(program, dir)
	w.manageTeamImmutability(program, dir)
	w.manageTeamWebhooks(program, dir)
	w.addChatWebhook()
	w.manageIssuerUsers(program, dir)
	w.manageBlocks(program, dir)
	w.followBlocks(program, dir, s)
	w.pushDigestTag()
	w.importTag(program, dir)
	w.pushAndPull()
	w.push()
	w.recordHistories(program, dir)
	w.token(program, dir, "robot:ci", "team/**", "/v2/team/app/manifests/v1", "/v2/library/hello/manifests/1.0")
	w.token(program, dir, user, "library/*", "/v2/library/hello/manifests/1.0", "/v2/team/app/manifests/v1")
	w.tokensWithCreators(program, dir)
	w.revokedToken(program, dir)
	w.manageAccounts(program, dir)
	w.useAccountOnce()
	w.awaitEviction(program, dir)
}

func (w *writer) recordHistories(program, dir string) {
	for _, tag := range []string{"library/hello:latest", "library/hello:moved", "team/app:v1"} {
		w.found.Histories[tag] = output(program, dir, "history", "--json", "--config", "registry.yml", tag)
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

type writer struct {
	first  bool
	base   string
	name   string // replaces the user's name
	secret string // replaces the user's password
	found  Contents
}

// start runs the registry until stop is called.
func (w *writer) start(program, dir string, flags ...string) (stop func()) {
	cmd := w.launch(program, dir, flags...)
	return func() {
		check(cmd.Process.Signal(syscall.SIGTERM))
		check(cmd.Wait())
	}
}

// launch starts the registry, and waits until it listens.
func (w *writer) launch(program, dir string, flags ...string) *exec.Cmd {
	cmd := exec.Command(program, append([]string{"serve", "--config", "registry.yml"}, flags...)...)
	cmd.Dir, cmd.Stderr = dir, os.Stderr
	out, err := cmd.StdoutPipe()
	check(err)
	check(cmd.Start())
	w.base = ""
	lines := bufio.NewScanner(out)
	for w.base == "" && lines.Scan() {
		if m := regexp.MustCompile(`push to +(localhost:\d+),`).FindStringSubmatch(lines.Text()); m != nil {
			w.base = "http://" + m[1]
		}
	}
	if w.base == "" {
		log.Fatal("the program did not say where it listens")
	}
	go func() { _, _ = io.Copy(io.Discard, out) }()
	return cmd
}

// mirrored runs an upstream registry with one image until stop is called.
func mirrored(program string) (upstream *writer, stop func()) {
	dir, err := os.MkdirTemp("", "upstream-")
	check(err)
	configure(dir, configFirst)
	w := new(writer)
	end := w.start(program, dir)
	w.image("library/mirrored", "1.0", "mirrored")
	return w, func() {
		end()
		check(os.RemoveAll(dir))
	}
}

// push fills the registry, and records its responses.
func (w *writer) push() {
	w.image("library/hello", "1.0", "hello")
	w.image("library/hello", "latest", "hello")
	w.image("library/hello", "latest", "hello again")
	w.image("library/hello", "latest", "hello at last")
	w.image("library/hello", "moved", "moved away")
	w.image("library/hello", "moved", "hello")
	w.image("library/hello", "", "without a tag")

	// Build a layer of several distinct chunks that compress well in the archive.
	var large bytes.Buffer
	for i := range 9 << 8 {
		fmt.Fprintf(&large, "%04x%s", i, strings.Repeat("-", 4092))
	}
	large.WriteString("end")
	w.image("library/large", "1.0", large.String())

	amd, arm := w.image("team/app", "", "for amd64"), w.image("team/app", "", "for arm64")
	amd.Platform, arm.Platform = &platform{"amd64", "linux"}, &platform{"arm64", "linux"}
	index := w.manifest("team/app", "v1", manifest{Version: 2, Type: typeIndex, Manifests: []descriptor{amd, arm}})
	signed := w.manifest("team/app", "", manifest{
		Version: 2, Type: typeImage, Artifact: "application/vnd.example.signature", Subject: &index,
		Config: w.config("team/app"), Layers: []descriptor{w.blob("team/app", "a signature", "application/octet-stream")},
	})
	if !w.first {
		w.answer("/v2/team/app/referrers/"+index.Digest, true)
		other, err := json.Marshal(manifest{Version: 2, Type: typeIndex, Manifests: []descriptor{}})
		check(err)
		w.must(http.StatusForbidden, http.MethodPut, "/v2/team/app/manifests/v1", typeIndex, other) // the tag is immutable

		long := sha512.Sum512([]byte("sha512"))
		layer := descriptor{Type: typeLayer, Size: 6, Digest: fmt.Sprintf("sha512:%x", long)}
		w.upload("library/sha512", "sha512", layer.Digest)
		m, err := json.Marshal(manifest{Version: 2, Type: typeImage, Config: w.config("library/sha512"), Layers: []descriptor{layer}})
		check(err)
		digest := fmt.Sprintf("sha512:%x", sha512.Sum512(m))
		w.must(http.StatusCreated, http.MethodPut, "/v2/library/sha512/manifests/"+digest+"?tag=1", typeImage, m)
		for _, path := range []string{"manifests/" + digest, "manifests/1", "blobs/" + layer.Digest} {
			w.answer("/v2/library/sha512/"+path, !strings.HasPrefix(path, "blobs"))
		}
	}
	w.answer("/v2/team/app/manifests/"+signed.Digest, true)
	if !w.first {
		const name = "/v2/upstream.example.com/library/mirrored/"
		w.answer(name+"manifests/1.0", true)
		w.answer(name+"blobs/"+digestOf([]byte("mirrored")), false)
		w.answer(name+"blobs/"+digestOf([]byte(imageConfig)), false)
	}

	// Push a signed image, and delete it.
	before := len(w.found.Answers)
	gone := w.image("library/deleted", "1.0", "deleted")
	w.manifest("library/deleted", "", manifest{
		Version: 2, Type: typeImage, Artifact: "application/vnd.example.signature", Subject: &gone,
		Config: w.config("library/deleted"), Layers: []descriptor{w.blob("library/deleted", "a signature of what is deleted", "application/octet-stream")},
	})
	w.answer("/v2/library/deleted/tags/list", true)
	w.found.Deleted = w.takeAnswers(before)
	w.must(http.StatusAccepted, http.MethodDelete, "/v2/library/deleted/manifests/"+gone.Digest, "", nil)
	w.found.Undelete = "library/deleted@" + gone.Digest

	w.begin()
	for _, repository := range []string{"library/hello", "library/large", "team/app"} {
		w.answer("/v2/"+repository+"/tags/list", true)
	}
	w.answer("/v2/_catalog", true)
	for _, tag := range []string{"library/hello/manifests/1.0", "library/hello/manifests/latest", "library/hello/manifests/moved", "library/large/manifests/1.0", "team/app/manifests/v1"} {
		w.answer("/v2/"+tag, true)
	}
}

const (
	typeImage  = "application/vnd.oci.image.manifest.v1+json"
	typeIndex  = "application/vnd.oci.image.index.v1+json"
	typeConfig = "application/vnd.oci.image.config.v1+json"
	typeLayer  = "application/vnd.oci.image.layer.v1.tar"

	imageConfig = `{"architecture":"amd64","os":"linux","rootfs":{"type":"layers","diff_ids":[]}}`
)

type platform struct {
	Architecture string `json:"architecture"`
	OS           string `json:"os"`
}

type descriptor struct {
	Type     string    `json:"mediaType"`
	Digest   string    `json:"digest"`
	Size     int       `json:"size"`
	Platform *platform `json:"platform,omitempty"`
}

type manifest struct {
	Version   int          `json:"schemaVersion"`
	Type      string       `json:"mediaType"`
	Artifact  string       `json:"artifactType,omitempty"`
	Config    *descriptor  `json:"config,omitempty"`
	Layers    []descriptor `json:"layers,omitempty"`
	Manifests []descriptor `json:"manifests,omitempty"`
	Subject   *descriptor  `json:"subject,omitempty"`
}

// image pushes an image with one layer. The layer is plain text rather than a tar archive, because
// no client runs it.
func (w *writer) image(repository, tag, layer string) descriptor {
	return w.manifest(repository, tag, manifest{
		Version: 2, Type: typeImage, Config: w.config(repository), Layers: []descriptor{w.blob(repository, layer, typeLayer)},
	})
}

func (w *writer) config(repository string) *descriptor {
	d := w.blob(repository, imageConfig, typeConfig)
	return &d
}

func (w *writer) manifest(repository, tag string, m manifest) descriptor {
	content, err := json.Marshal(m)
	check(err)
	d := descriptor{Type: m.Type, Digest: digestOf(content), Size: len(content)}
	reference := tag
	if tag == "" {
		reference = d.Digest
	}
	w.must(http.StatusCreated, http.MethodPut, "/v2/"+repository+"/manifests/"+reference, m.Type, content)
	w.answer("/v2/"+repository+"/manifests/"+d.Digest, true)
	return d
}

func (w *writer) blob(repository, content, mediaType string) descriptor {
	d := descriptor{Type: mediaType, Digest: digestOf([]byte(content)), Size: len(content)}
	w.upload(repository, content, d.Digest)
	w.answer("/v2/"+repository+"/blobs/"+d.Digest, false)
	return d
}

func (w *writer) upload(repository, content, digest string) {
	_, h := w.must(http.StatusAccepted, http.MethodPost, "/v2/"+repository+"/blobs/uploads/", "", nil)
	w.must(http.StatusCreated, http.MethodPut, withDigest(h.Get("Location"), digest), "application/octet-stream", []byte(content))
}

// begin starts an upload and leaves it unfinished.
func (w *writer) begin() {
	part, rest := strings.Repeat("an upload in progress\n", 10_000), "and its end"
	_, h := w.must(http.StatusAccepted, http.MethodPost, "/v2/library/hello/blobs/uploads/", "", nil)
	_, h = w.must(http.StatusAccepted, http.MethodPatch, h.Get("Location"), "application/octet-stream", []byte(part))
	w.found.Upload = Upload{
		Repository: "library/hello", Location: strings.TrimPrefix(h.Get("Location"), w.base),
		Stored: len(part), Rest: rest, Digest: digestOf([]byte(part + rest)),
	}
}

func withDigest(location, digest string) string {
	separator := "?"
	if strings.Contains(location, "?") {
		separator = "&"
	}
	return location + separator + "digest=" + digest
}

func digestOf(b []byte) string { return fmt.Sprintf("sha256:%x", sha256.Sum256(b)) }

// answer records the response to a GET, unless it is already recorded.
func (w *writer) answer(path string, withBody bool) {
	for _, a := range w.found.Answers {
		if a.Path == path {
			return
		}
	}
	body, h := w.must(http.StatusOK, http.MethodGet, path, "", nil)
	a := Answer{
		Path: path, Type: h.Get("Content-Type"), Digest: h.Get("Docker-Content-Digest"),
		Size: len(body), SHA256: fmt.Sprintf("%x", sha256.Sum256(body)),
	}
	if withBody {
		a.Body = string(body)
	}
	w.found.Answers = append(w.found.Answers, a)
}

// takeAnswers removes all recorded responses except the first kept ones, and returns them.
func (w *writer) takeAnswers(kept int) []Answer {
	taken := slices.Clone(w.found.Answers[kept:])
	w.found.Answers = w.found.Answers[:kept]
	return taken
}

// must sends a request, and exits if the response has a different status.
func (w *writer) must(status int, method, target, contentType string, body []byte) ([]byte, http.Header) {
	answer, content := w.send(method, target, contentType, body)
	if answer.StatusCode != status {
		log.Fatalf("%s %s: %s, expected %d: %s", method, target, answer.Status, status, content)
	}
	return content, answer.Header
}

// send returns the response to a request, and its body.
func (w *writer) send(method, target, contentType string, body []byte) (*http.Response, []byte) {
	if strings.HasPrefix(target, "/") {
		target = w.base + target
	}
	r, err := http.NewRequest(method, target, bytes.NewReader(body))
	check(err)
	r.SetBasicAuth(cmp.Or(w.name, user), cmp.Or(w.secret, password))
	if contentType != "" {
		r.Header.Set("Content-Type", contentType)
	}
	if method == http.MethodGet {
		r.Header["Accept"] = []string{typeImage, typeIndex}
	}
	answer, err := (&http.Client{Timeout: time.Minute}).Do(r)
	check(err)
	defer answer.Body.Close()
	content, err := io.ReadAll(answer.Body)
	check(err)
	return answer, content
}

// pack writes the files of a directory to an archive, skipping sockets.
func pack(dir, name string) error {
	file, err := os.Create(name)
	if err != nil {
		return err
	}
	z, _ := gzip.NewWriterLevel(file, gzip.BestCompression)
	archive := tar.NewWriter(z)
	err = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		if !info.IsDir() && !info.Mode().IsRegular() || path == dir {
			return nil
		}
		inside, err := filepath.Rel(dir, path)
		if err != nil {
			return err
		}
		h := &tar.Header{Name: filepath.ToSlash(inside), Mode: int64(info.Mode().Perm()), ModTime: info.ModTime(), Typeflag: tar.TypeDir}
		h.Format = tar.FormatPAX // keeps fractions of seconds
		if !info.IsDir() {
			h.Typeflag, h.Size = tar.TypeReg, info.Size()
		}
		if err := archive.WriteHeader(h); err != nil {
			return err
		}
		if info.IsDir() {
			return nil
		}
		content, err := os.Open(path)
		if err != nil {
			return err
		}
		_, err = io.Copy(archive, content)
		return errors.Join(err, content.Close())
	})
	return errors.Join(err, archive.Close(), z.Close(), file.Close())
}
