package config

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"net"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"go.yaml.in/yaml/v3"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/config/oldconfig"
	"github.com/elliptics-registry/elliptics-registry/internal/config/yamldoc"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
)

// Name is the name of the storage in a configuration: storage.elliptics.
const Name = "elliptics"

// StaleReads is the value of storage.elliptics.stalereads.
type StaleReads string

// These are the values of StaleReads. They select what a cluster member serves from its local data
// while it has no quorum.
const (
	StaleNone    StaleReads = "none"    // nothing
	StaleDigests StaleReads = "digests" // blobs, and manifests by digest
	StaleAll     StaleReads = "all"     // also tags, referrers, and logins with stored tokens
)

// Parameters are the values of storage.elliptics. docs/reference/keys.md and
// docs/elliptics/driver.md document the keys.
type Parameters struct {
	// Nodes lists the Elliptics nodes to connect to, as host:port:family. The list need not name
	// every node. Either Nodes or Embedded is set.
	Nodes []string
	// Embedded is the data directory of the embedded node.
	Embedded string
	// Listen is a loopback address for TCP connections to the embedded node; if it is "", the node
	// listens only on its Unix socket.
	Listen string
	// Sync selects when the embedded node flushes writes to the disk: "always" (the default),
	// "interval", or "none".
	Sync string
	// Cluster lists the members of a Raft cluster, including this one, as host or host:port. The
	// embedded node then holds this member's replica. The list is empty if the registry is not part
	// of a cluster.
	Cluster []string
	// Secret is the path of the file that holds the cluster's shared secret.
	Secret string
	// ClusterListen is the address on which this cluster member accepts connections from the other
	// members. If it is "", the member listens on all interfaces, and uses the port of its own
	// entry in Cluster.
	ClusterListen string
	// StaleReads selects what a cluster member serves without a quorum. "" means StaleNone.
	StaleReads StaleReads
	// AcceptLoss lets the embedded node start even if some of its data files are missing. It comes
	// from a command-line flag and applies to one start; it is not a configuration key.
	AcceptLoss bool
	// DiskBudget is the value of bucket.local, in bytes. It limits the size of the disk reserve.
	DiskBudget int64
	// Progress, if not nil, is called about once a second while the embedded node reads its data at
	// startup. done and total are in bytes.
	Progress func(group uint32, done, total int64)
	// Waits, if not nil, is called periodically while startup is blocked on other cluster members.
	Waits func()
	// CheckTimeout is how often the Elliptics client checks its connections and refreshes its route
	// table. The default is 20 seconds.
	CheckTimeout time.Duration
	// NetThreads is the number of connections to each node. Default 2.
	NetThreads int
	// StallTimeout aborts a push or pull whose client has transferred nothing for this long.
	// Default 1 minute.
	StallTimeout time.Duration
	// WriteMemory limits the buffers of pushes, and ReadMemory limits the read-ahead buffers of
	// pulls. Each limit is a total for all requests, in bytes, and defaults to 128 MiB.
	WriteMemory, ReadMemory int64
	// Hosts lists additional host names of this registry. It has two uses:
	//
	//   - A registry that listens on loopback without authentication or TLS prevents DNS rebinding
	//     by refusing requests for unknown host names. It accepts these names, localhost, and IP
	//     addresses. The entry "*" allows any name.
	//   - In a report of running images, these names identify the images of this registry.
	Hosts []string
	// KeepDeleted is how long a deleted image can still be restored. The minimum is 3 hours, and
	// the default is 24 hours.
	KeepDeleted time.Duration
	// ReviewWindow is the time of day when garbage may be collected. If it is nil, garbage is
	// collected at any time.
	ReviewWindow *Window
	// ReviewRate limits how many objects per second garbage collection checks for references. Zero
	// means no limit.
	ReviewRate int
	// SkipsVerification keeps a single server or groups from being read in the background.
	SkipsVerification bool
	// CatchUpRate is the value of catchuprate, or nil if the key is not set; see CatchUpLimit.
	CatchUpRate *int64
	// LogLevel is the minimum level of the Elliptics client's messages. If it is nil, the level is
	// "warning" when LogFile is set, and otherwise the log level of the process.
	LogLevel *slog.Level
	// LogFile is the log file of the Elliptics client. "" means the log of the process.
	LogFile string

	Driver
}

// CatchUpLimit returns how many bytes per second a registry copies, heals, or verifies among
// groups. The default is 32 MiB, and 0 turns that work off.
func (p *Parameters) CatchUpLimit() int64 {
	if p.CatchUpRate == nil {
		return 32 << 20
	}
	return *p.CatchUpRate
}

// Driver holds the parameters that the storage driver for CNCF Distribution uses. It can be
// converted to the type driver.Parameters, which documents the fields.
type Driver struct {
	Groups               []uint32
	Namespace            string
	WaitTimeout          time.Duration
	IOThreads            int
	NonblockingIOThreads int
	NodeFlags            []string
	ChunkSize            int
	MaxThreads           int
	TrashGrace           time.Duration
	RemovedGroups        int
}

// WithDefaults returns a copy of d in which each zero field is set to its default.
func (d Driver) WithDefaults() Driver {
	set := func(field *int, def int) {
		if *field == 0 {
			*field = def
		}
	}
	set(&d.MaxThreads, 100)
	set(&d.IOThreads, 64)
	set(&d.NonblockingIOThreads, 256)
	if len(d.Groups) == 0 {
		d.Groups = []uint32{1}
	}
	if d.Namespace == "" {
		d.Namespace = "DOCKER"
	}
	return d
}

// Flag reports whether d.NodeFlags contains the Elliptics flag with the given name.
func (d Driver) Flag(name string) bool { return slices.Contains(d.NodeFlags, name) }

const (
	prefix       = "storage." + Name + "."
	minChunkSize = 64 << 10
	maxChunkSize = 16 << 20
	minMemory    = 16 << 20
	maxMemory    = 64 << 30
	wantMemory   = "a size from 16MiB to 64GiB"
)

// parameter defines one key of storage.elliptics: how to parse its value, and how to describe a
// valid one.
type parameter struct {
	form reflect.Type // whether the value is a single text (textForm) or a list (listForm)
	want string
	// set parses the key's value, and stores it in p. If set returns errUnexpected, the error
	// message describes the valid values with the text in the field "want".
	set func(p *Parameters, n *yaml.Node) error
}

var (
	textForm = reflect.TypeFor[string]()
	listForm = reflect.TypeFor[[]string]()
)

// parameters defines the keys of storage.elliptics. A key must be in lower case and have no
// underscores, so that an environment variable such as REGISTRY_STORAGE_ELLIPTICS_NODES can set it.
// In the name of such a variable, an underscore separates a section from its key.
var parameters = map[string]parameter{
	"nodes": {listForm, "a list of host:port:family, such as [db1:1025:2, db2:1025:2] or separated by spaces", func(p *Parameters, n *yaml.Node) error {
		list, ok := yamldoc.Words(n)
		p.Nodes = list
		return unexpectedIf(!ok || len(list) == 0)
	}},
	"embedded": {textForm, "the path of a data directory", func(p *Parameters, n *yaml.Node) error { return setPath(&p.Embedded, n) }},
	"listen": {textForm, "a loopback address for the embedded node, such as 127.0.0.1:1025", func(p *Parameters, n *yaml.Node) error {
		p.Listen, _ = yamldoc.Text(n)
		host, _, err := net.SplitHostPort(p.Listen)
		ip := net.ParseIP(host)
		return unexpectedIf(err != nil || host != "localhost" && !ip.IsLoopback())
	}},
	"sync": {textForm, "always, interval or none", func(p *Parameters, n *yaml.Node) error {
		p.Sync, _ = yamldoc.Text(n)
		return unexpectedIf(!slices.Contains([]string{"always", "interval", "none"}, p.Sync))
	}},
	"cluster": {listForm, "a list of machines, such as [one, two, three] or separated by commas or spaces", func(p *Parameters, n *yaml.Node) error {
		list, ok := yamldoc.Words(n)
		for _, word := range list {
			p.Cluster = append(p.Cluster, strings.FieldsFunc(word, func(r rune) bool { return r == ',' })...)
		}
		return unexpectedIf(!ok || len(p.Cluster) == 0 || slices.ContainsFunc(p.Cluster, func(name string) bool { return strings.ContainsAny(name, "/@") }))
	}},
	"secret": {textForm, "the path of a file with the secret of the cluster", func(p *Parameters, n *yaml.Node) error { return setPath(&p.Secret, n) }},
	"clusterlisten": {textForm, "an address for the other machines of the cluster, such as 10.0.0.1:5010", func(p *Parameters, n *yaml.Node) error {
		p.ClusterListen, _ = yamldoc.Text(n)
		_, port, err := net.SplitHostPort(p.ClusterListen)
		return unexpectedIf(err != nil || port == "")
	}},
	"stalereads": {textForm, "none, digests or all", func(p *Parameters, n *yaml.Node) error {
		s, _ := yamldoc.Text(n)
		p.StaleReads = StaleReads(s)
		return unexpectedIf(!slices.Contains([]StaleReads{StaleNone, StaleDigests, StaleAll}, p.StaleReads))
	}},
	"verify": {textForm, "monthly or never", func(p *Parameters, n *yaml.Node) error {
		s, _ := yamldoc.Text(n)
		p.SkipsVerification = s == "never"
		return unexpectedIf(s != "monthly" && s != "never")
	}},
	"groups": {listForm, "a list of positive group numbers, such as [1, 2, 3] or separated by spaces", func(p *Parameters, n *yaml.Node) error {
		groups, err := groupList(n)
		p.Groups = groups
		return err
	}},
	"removedgroups": {textForm, "the number of groups that were removed permanently, from 0 to 100", func(p *Parameters, n *yaml.Node) error {
		s, _ := yamldoc.Text(n)
		count, ok := parseNumber(s)
		p.RemovedGroups = int(count)
		return unexpectedIf(!ok || count < 0 || count > 100)
	}},
	"namespace": {textForm, "a name without NUL bytes", func(p *Parameters, n *yaml.Node) error {
		p.Namespace, _ = yamldoc.Text(n)
		return unexpectedIf(p.Namespace == "" || strings.Contains(p.Namespace, "\x00"))
	}},
	"waittimeout":  {textForm, "a positive duration, such as 5s or 5 (seconds)", func(p *Parameters, n *yaml.Node) error { return setSeconds(&p.WaitTimeout, n, 0) }},
	"checktimeout": {textForm, "a positive duration, such as 20s or 20 (seconds)", func(p *Parameters, n *yaml.Node) error { return setSeconds(&p.CheckTimeout, n, 0) }},
	"trashgrace":   {textForm, "a positive duration, such as 24h or 86400 (seconds)", func(p *Parameters, n *yaml.Node) error { return setSeconds(&p.TrashGrace, n, 0) }},
	"stalltimeout": {textForm, "a positive duration, such as 1m or 60 (seconds)", func(p *Parameters, n *yaml.Node) error { return setSeconds(&p.StallTimeout, n, 0) }},
	"keepdeleted":  {textForm, "a duration of at least 3h, such as 24h", func(p *Parameters, n *yaml.Node) error { return setSeconds(&p.KeepDeleted, n, 3*timescale.Hour) }},
	"catchuprate": {textForm, "a size per second from 1MiB to 64GiB, or off", func(p *Parameters, n *yaml.Node) error {
		p.CatchUpRate = new(int64)
		if s, _ := yamldoc.Text(n); s == "off" || s == "false" { // YAML 1.1 turns off into false.
			return nil
		}
		return setSize(p.CatchUpRate, n, 1<<20, 64<<30)
	}},
	"reviewwindow": {textForm, "hours of the day, such as 22:00-06:00", func(p *Parameters, n *yaml.Node) error {
		s, _ := yamldoc.Text(n)
		w, ok := parseWindow(s)
		p.ReviewWindow = &w
		return unexpectedIf(!ok)
	}},
	"reviewrate":             {textForm, "a number from 1 to 1000000", func(p *Parameters, n *yaml.Node) error { return setNumber(&p.ReviewRate, n, 1_000_000) }},
	"netthreadnum":           {textForm, "a number from 1 to 64", func(p *Parameters, n *yaml.Node) error { return setNumber(&p.NetThreads, n, 64) }},
	"iothreadnum":            {textForm, "a number from 1 to 100000", func(p *Parameters, n *yaml.Node) error { return setNumber(&p.IOThreads, n, 100_000) }},
	"nonblockingiothreadnum": {textForm, "a number from 1 to 100000", func(p *Parameters, n *yaml.Node) error { return setNumber(&p.NonblockingIOThreads, n, 100_000) }},
	"maxthreads":             {textForm, "a number from 1 to 100000", func(p *Parameters, n *yaml.Node) error { return setNumber(&p.MaxThreads, n, 100_000) }},
	"chunksize":              {textForm, "a size from 64KiB to 16MiB", func(p *Parameters, n *yaml.Node) error { return setSize(&p.ChunkSize, n, minChunkSize, maxChunkSize) }},
	"writememory":            {textForm, wantMemory, func(p *Parameters, n *yaml.Node) error { return setSize(&p.WriteMemory, n, minMemory, maxMemory) }},
	"readmemory":             {textForm, wantMemory, func(p *Parameters, n *yaml.Node) error { return setSize(&p.ReadMemory, n, minMemory, maxMemory) }},
	"verbosity":              {textForm, wantLevel, func(p *Parameters, n *yaml.Node) error { return setLevel(&p.LogLevel, n) }},
	"loglevel":               {textForm, wantLevel, func(p *Parameters, n *yaml.Node) error { return setLevel(&p.LogLevel, n) }},
	"logfile":                {textForm, "the path of a file, /dev/stderr or /dev/stdout", func(p *Parameters, n *yaml.Node) error { return setPath(&p.LogFile, n) }},
	"hosts": {listForm, "a list of names, as [registry.example.org], or [\"*\"] for any", func(p *Parameters, n *yaml.Node) error {
		list, ok := yamldoc.Words(n)
		p.Hosts = list
		return unexpectedIf(!ok || len(list) == 0 || slices.ContainsFunc(list, badHost))
	}},
	"nodeflags": {listForm, "a list of " + strings.Join(flagNames(), ", "), func(p *Parameters, n *yaml.Node) error {
		list, ok := yamldoc.Words(n)
		p.NodeFlags = list
		return unexpectedIf(!ok)
	}},
}

// badHost reports whether an entry of storage.elliptics.hosts is not a valid host name pattern. The
// wildcard * may only be the entire entry, or the first label, as in *.example.org.
func badHost(name string) bool {
	return strings.ContainsAny(name, "/@") || name != "*" && strings.Contains(strings.TrimPrefix(name, "*."), "*")
}

func setPath(to *string, n *yaml.Node) (err error) {
	s, ok := yamldoc.Text(n)
	if !ok || s == "" {
		return errUnexpected
	}
	*to, err = ExpandHome(s)
	return err
}

func groupList(n *yaml.Node) (groups []uint32, err error) {
	list, ok := yamldoc.Words(n)
	if !ok || len(list) == 0 {
		return nil, errUnexpected
	}
	for _, word := range list {
		g, isNumber := parseNumber(word)
		switch {
		case !isNumber || g < 1 || g > math.MaxUint32:
			return nil, errUnexpected
		case slices.Contains(groups, uint32(g)):
			return nil, fmt.Errorf("group %d is listed twice; list each group once", g)
		}
		groups = append(groups, uint32(g))
	}
	return groups, nil
}

// checkNode checks the address of a node.
func checkNode(node string) error {
	if u, err := url.Parse(node); err == nil && u.Host != "" && u.Port() != "" {
		return fmt.Errorf("%q is a URL; write %s", u.Redacted(), u.Host)
	}
	if !strings.Contains(node, ":") && strings.ContainsFunc(node, unicode.IsLetter) {
		return fmt.Errorf("%q has no port; write %s", node, net.JoinHostPort(node, nodePort))
	}
	_, err := wire.ParseRemote(node)
	return err
}

// nodePort is the default TCP port of an Elliptics node.
const nodePort = "1025"

func setNumber(to *int, n *yaml.Node, maximum int64) error {
	s, _ := yamldoc.Text(n)
	i, ok := parseNumber(s)
	*to = int(i)
	return unexpectedIf(!ok || i < 1 || i > maximum)
}

// setSeconds parses a duration such as 90s. A whole number without a unit means seconds, as it did
// in docker-registry's Elliptics driver.
func setSeconds(to *time.Duration, n *yaml.Node, minimum time.Duration) error {
	s, _ := yamldoc.Text(n)
	d, ok := ParseDuration(s)
	if seconds, isNumber := parseNumber(s); isNumber {
		d, ok = time.Duration(seconds)*time.Second, seconds < math.MaxInt64/int64(time.Second)
	}
	*to = d
	return unexpectedIf(!ok || d <= 0 || d < minimum)
}

func setSize[T int | int64](to *T, n *yaml.Node, minimum, maximum int64) error {
	s, _ := yamldoc.Text(n)
	size, ok := ParseSize(s)
	*to = T(size)
	return unexpectedIf(!ok || size < minimum || size > maximum)
}

// clientLogLevels translates the log levels of docker-registry's Python driver to those of the
// Elliptics client. The Python driver accepts both names and numbers, so the map has both.
var clientLogLevels = map[string]slog.Level{
	"0": slog.LevelError, "data": slog.LevelError, // silent: the client never logs at LevelError
	"1": slog.LevelWarn, "error": slog.LevelWarn, "warning": slog.LevelWarn, "warn": slog.LevelWarn,
	"2": elliptics.LevelConnections, "info": elliptics.LevelConnections,
	"3": elliptics.LevelFailures, "notice": elliptics.LevelFailures,
	"4": elliptics.LevelRequests, "debug": elliptics.LevelRequests,
}

const wantLevel = "data, error, warning, info, notice or debug, or the old numbers 0 (data), 1 (error), 2 (info), 3 (notice), 4 (debug)"

func setLevel(to **slog.Level, n *yaml.Node) error {
	s, _ := yamldoc.Text(n)
	s = strings.ToLower(strings.TrimSpace(s))
	if i, isNumber := parseNumber(s); isNumber {
		s = strconv.FormatInt(i, 10)
	}
	level, ok := clientLogLevels[s]
	*to = &level
	return unexpectedIf(!ok)
}

// ParseParameters reads the values of storage.elliptics from a map that another YAML parser
// produced, such as Distribution's. The error names each key that is unknown or has an invalid
// value, and what was expected.
func ParseParameters(m map[string]any) (Parameters, error) {
	d := &decoder{}
	section := &yaml.Node{Kind: yaml.MappingNode}
	for _, key := range sortedKeys(m) {
		name, old := oldconfig.OptionKeys[key]
		if !old {
			name = key
		}
		if _, isText := m[key].(string); m[key] != nil && !isText && (!old || !oldconfig.IsUnset(name, yamldoc.ToNode(m[key]))) && slices.Contains(textParameters, name) {
			// The key needs a string, but the caller's YAML parser has produced another type, and
			// the original text cannot be recovered: 0123 has become 83, and 1.10 has become 1.1.
			// Tell the user to quote the value.
			d.bad(prefix+key, yamldoc.ToNode(m[key]), parameters[name].want+", in quotes")
			continue
		}
		yamldoc.Put(section, key, yamldoc.ToNode(m[key]))
	}
	if len(d.wrong) > 0 {
		return Parameters{}, d.wrong
	}
	p := d.parameters(section, prefix)
	if len(d.wrong) > 0 {
		return p, d.wrong
	}
	return p, nil
}

// textParameters lists the keys of storage.elliptics whose values must be strings, even if they
// look like numbers. ParseParameters refuses a number for these keys, because the original text is
// lost. For example, the caller's YAML parser turns an unquoted namespace 0123 into 83.
var textParameters = []string{"namespace", "embedded", "logfile"}

// parameters reads the values below storage.elliptics.
func (d *decoder) parameters(n *yaml.Node, prefix string) Parameters {
	var p Parameters
	if !yamldoc.IsNull(n) && n.Kind != yaml.MappingNode {
		d.bad(strings.TrimSuffix(prefix, "."), n, "the keys nodes or embedded, and others, below it")
		return p
	}
	if yamldoc.IsNull(n) {
		n = &yaml.Node{Kind: yaml.MappingNode}
	}
	before := len(d.wrong)
	given := make(map[string]string) // for each parameter, the key that set it, which may be its old name
	// values holds the result of parsing each parameter on its own. It is used to detect a
	// parameter that has different values under its old name and its new name.
	values := make(map[string]*Parameters)
	for i := 0; i < len(n.Content); i += 2 {
		key, value := n.Content[i].Value, n.Content[i+1]
		if d.places != nil {
			d.places[prefix+key] = place{n.Content[i].Line, d.variables[value], value}
		}
		name, old := oldconfig.OptionKeys[key]
		if !old {
			name = key
		} else if oldconfig.IsUnset(name, value) {
			continue
		}
		param, ok := parameters[name]
		if !ok {
			known := sortedKeys(parameters)
			if strings.Contains(key, "_") {
				known = append(known, sortedKeys(oldconfig.OptionKeys)...)
			}
			d.unknown(prefix+key, key, known)
			continue
		}
		if yamldoc.IsNull(value) {
			continue // A key without a value counts as missing.
		}
		alone := new(Parameters)
		if err := param.set(alone, value); errors.Is(err, errUnexpected) {
			d.bad(prefix+key, value, param.want)
			continue
		} else if err != nil {
			d.refuse(prefix+key, "bad value"+shown(key, value)+": "+err.Error())
			continue
		}
		if other, twice := given[name]; twice && !reflect.DeepEqual(alone, values[name]) {
			first, second := min(other, key), max(other, key)
			d.wrong = append(d.wrong, mistake{line: n.Content[i].Line, text: fmt.Sprintf("%s%s and %s%s contradict each other; give one of them", prefix, first, prefix, second)})
		}
		given[name], values[name] = key, alone
		_ = param.set(&p, value) // The same call succeeded above.
	}
	// If both verbosity and loglevel are set, verbosity wins, as it does in docker-registry's
	// Elliptics driver. That driver reads only elliptics_verbosity, although its sample file sets
	// both keys.
	if verbosity, loglevel := values["verbosity"], values["loglevel"]; verbosity != nil && loglevel != nil {
		p.LogLevel = verbosity.LogLevel
		if *verbosity.LogLevel != *loglevel.LogLevel {
			d.warn(prefix+given["loglevel"], "ignored, because "+given["verbosity"]+" takes precedence; remove one of the two")
		}
	}
	for _, node := range p.Nodes {
		if err := checkNode(node); err != nil {
			d.refuse(prefix+given["nodes"], err.Error())
		}
	}
	for _, flag := range p.NodeFlags {
		if err := CheckFlag(flag); err != nil {
			d.refuse(prefix+given["nodeflags"], err.Error())
		}
	}
	if len(d.wrong) == before {
		p.checkTogether(d, prefix)
	}
	p.Driver = p.WithDefaults()
	return p
}

// checkTogether reports values that are inconsistent with each other.
func (p *Parameters) checkTogether(d *decoder, prefix string) {
	switch {
	case len(p.Nodes) == 0 && p.Embedded == "":
		d.missing(prefix+"nodes", "; give the nodes of a cluster (host:port:family), or "+prefix+"embedded, the path of a data directory")
	case len(p.Nodes) > 0 && p.Embedded != "":
		d.refuse("", prefix+"nodes and "+prefix+"embedded are both given; the embedded node is not part of a cluster; remove one")
	case p.Listen != "" && p.Embedded == "":
		d.refuse("", prefix+"listen is given without "+prefix+"embedded; for the address of the registry, use http.addr")
	case p.Sync != "" && p.Embedded == "":
		d.refuse("", prefix+"sync is given without "+prefix+"embedded; the nodes of a cluster have their own setting")
	}
}

// CheckCluster returns an error if the cluster settings are incomplete or inconsistent. It is
// separate from decoding because the flags of "serve" may supply settings that the configuration
// lacks.
func (p *Parameters) CheckCluster() error {
	switch {
	case len(p.Cluster) == 0 && p.Secret == "" && p.ClusterListen == "":
		return nil
	case len(p.Cluster) == 0:
		return errors.New("a cluster secret or address is set, but no cluster is configured: name its machines with --cluster or " + prefix + "cluster")
	case p.Secret == "":
		return errors.New("a cluster needs --secret or " + prefix + "secret, a file that all its machines have; create it with: elliptics-registry cluster secret > cluster.secret")
	case p.Embedded == "":
		return errors.New(prefix + "cluster needs " + prefix + "embedded, the data directory of this machine")
	case len(p.Groups) > 1:
		return errors.New(prefix + "cluster has one group; remove " + prefix + "groups")
	case p.Sync != "" && p.Sync != "always":
		return errors.New(prefix + "cluster needs " + prefix + "sync: always, because machines could otherwise lose writes that they have acknowledged")
	}
	return nil
}

func sortedKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }

// ParameterKeys lists the keys below storage.elliptics.
func ParameterKeys() []string { return sortedKeys(parameters) }

// ParseGroups parses a list of groups in any syntax that storage.elliptics.groups accepts.
func ParseGroups(s string) ([]uint32, error) {
	groups, err := groupList(yamldoc.ToNode(s))
	if errors.Is(err, errUnexpected) {
		err = fmt.Errorf("bad value %q; expected %s", s, parameters["groups"].want)
	}
	return groups, err
}
