// Package python tests the Python clients in client/python against real nodes, under the build tag python.
package python
