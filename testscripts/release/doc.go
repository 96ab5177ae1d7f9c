// Package release tests the apt repository that make packages builds.
package release
