// Package observe records each HTTP request, and writes the logs and the traces.
//
// An exchange is a request together with its response. An observer is notified when an exchange
// begins and when it ends.
package observe
