// Package oldconfig converts the configuration of docker-registry 0.9 and earlier, the Python
// registry. Such a configuration contains named variants, called flavors, and the environment
// variable SETTINGS_FLAVOR selects one. A flavor can include other flavors, and a value can refer
// to the environment (_env:VARIABLE:default).
package oldconfig
