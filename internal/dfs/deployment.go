package dfs

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"
)

// Deployment distinguishes a cluster from its clones, which have the same id, data and
// certificates. A cluster begins as deployment "", and gets a new one when an administrator
// relocates its masters. Servers of different deployments do not talk to each other.
type Deployment string

// deploymentDigits is the length of every Deployment except the original one.
const deploymentDigits = 12

// DeploymentAt returns the deployment whose masters are at the given addresses. It ignores order
// and letter case, so that every machine can compute it independently.
func DeploymentAt(masters []string) Deployment {
	sorted := strings.Fields(strings.ToLower(strings.Join(masters, " ")))
	slices.Sort(sorted)
	sum := sha256.Sum256([]byte(strings.Join(slices.Compact(sorted), ",")))
	return Deployment(hex.EncodeToString(sum[:])[:deploymentDigits])
}

// ParseDeployment reads a Deployment in either letter case.
func ParseDeployment(text string) (d Deployment, ok bool) {
	text = strings.ToLower(strings.TrimSpace(text))
	_, err := hex.DecodeString(text)
	return Deployment(text), text == "" || err == nil && len(text) == deploymentDigits
}

// Describe names the deployment in a sentence.
func (d Deployment) Describe() string {
	if d == "" {
		return "the original deployment"
	}
	return "deployment " + string(d)
}
