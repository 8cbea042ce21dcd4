package oldconfig

import (
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/elliptics-registry/elliptics-registry/internal/config/yamldoc"
)

// OptionKeys maps the option names of docker-registry's Elliptics driver to the corresponding keys
// of storage.elliptics. That section accepts the old names too.
var OptionKeys = map[string]string{
	"elliptics_nodes":                     "nodes",
	"elliptics_groups":                    "groups",
	"elliptics_wait_timeout":              "waittimeout",
	"elliptics_check_timeout":             "checktimeout",
	"elliptics_io_thread_num":             "iothreadnum",
	"elliptics_net_thread_num":            "netthreadnum",
	"elliptics_nonblocking_io_thread_num": "nonblockingiothreadnum",
	"elliptics_verbosity":                 "verbosity",
	"elliptics_loglevel":                  "loglevel",
	"elliptics_logfile":                   "logfile",
	"elliptics_namespace":                 "namespace",
	"elliptics_node_flags":                "nodeflags",
}

// IsUnset reports whether docker-registry's Elliptics driver would have treated the value n as
// unset, and used its default instead. name is the current key of the option, such as "loglevel".
func IsUnset(name string, n *yaml.Node) bool {
	if yamldoc.IsNull(n) {
		return true
	}
	s, ok := yamldoc.Text(n)
	if !ok || s == "" {
		return ok
	}
	quoted := n.Style != 0
	return !quoted && (strings.EqualFold(s, "false") || s == "0" && name != "verbosity" && name != "loglevel") // 0 is a valid log level.
}
