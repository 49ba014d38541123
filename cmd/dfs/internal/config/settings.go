package config

import (
	"fmt"
	"slices"
	"time"

	"dfs/chunkserver"
	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/conf"
	"dfs/internal/dfs"
	"dfs/master/settings"
)

// LogSettings are shared by all daemons.
type LogSettings struct {
	LogLevel   string `toml:"log_level" choice:"off, error, warn, info, debug or trace" usage:"log level: off, error, warn, info, debug or trace"`
	LogFormat  string `toml:"log_format" choice:"text, json or auto" usage:"log format: text, json or auto; auto selects text if standard error is a terminal, and json otherwise"`
	HTTPListen string `toml:"http_listen" address:"own" empty:"allowed" usage:"host:port on which to serve Prometheus metrics (/metrics) and the health check (/healthz), or empty to disable them; any address is allowed, but there is no encryption or authentication; they reveal the version, load, capacity and disk paths, but no file names, users or data"`
	Pprof      string `toml:"pprof" address:"own" empty:"allowed" usage:"host:port on which to serve Go profiles (/debug/pprof/), or empty to disable them; loopback only"`
}

// EncryptionSettings are shared by masters and chunkservers.
type EncryptionSettings struct {
	RequireEncryption string   `toml:"require_encryption" choice:"on or off" usage:"on or off: write only to directories that LUKS or fscrypt encrypts, or that encrypted_dirs lists; a chunkserver stores nothing new on any other disk but still reads it, and a master does not start; tls_dir causes only a warning"`
	EncryptedDirs     []string `toml:"encrypted_dirs" empty:"allowed" usage:"directories that are encrypted in a way that dfs cannot see, as by ZFS, a cloud or the disk itself; an entry also covers the directories below it on the same file system"`
}

// Master configures `dfs master`.
type Master struct {
	Dir             string       `toml:"dir" usage:"directory that stores the metadata"`
	Cluster         string       `toml:"cluster" empty:"allowed" usage:"id of the cluster that the metadata directory must contain, written by 'dfs init'; it keeps the master from creating a new cluster when its disk is not mounted; if empty, the master accepts any cluster, and creates one in an empty directory"`
	Existing        bool         `toml:"-"` // dir must already hold a cluster, as with Cluster, but of any id
	Listen          string       `toml:"listen" address:"own" usage:"host:port to listen on; it must be a loopback address unless tls_dir is set"`
	Masters         []string     `toml:"masters" address:"others" empty:"allowed" usage:"host:port of other masters, which this master contacts to join the cluster"`
	Deployment      string       `toml:"deployment" empty:"allowed" usage:"deployment id that 'dfs relocate' assigned, which must be the same on all servers; empty if the cluster was never relocated"`
	TLSDir          string       `toml:"tls_dir" empty:"allowed" usage:"directory with the key of the cluster's certificate authority; if empty, connections are not encrypted"`
	Insecure        string       `toml:"insecure" choice:"on or off" usage:"on or off: also accept unencrypted connections of local users, as a cluster without TLS does; it requires a loopback listen address"`
	BackupDir       string       `toml:"backup_dir" empty:"allowed" usage:"directory for hourly metadata backups, preferably on another disk, or empty to disable them; the master keeps the last 24, and one per day for four weeks"`
	AuditLog        string       `toml:"audit_log" empty:"allowed" usage:"audit log file, or empty to disable it; the master logs each namespace request with its user, address and operation, and whether it was allowed"`
	settings.Values              // the cluster-wide settings
	Configured      []conf.Given `toml:"-"` // those that this configuration sets
	CacheSize       conf.Size    `toml:"cache_size" range:"1MiB to 1TiB" usage:"memory for metadata caches; if it is not set, the master raises the default to a sixteenth of memory_limit, up to 1GiB"`
	MemoryLimit     conf.Size    `toml:"memory_limit" range:"0 to 1PiB" usage:"soft limit on the heap size, above which the Go garbage collector runs more often; 0 means no limit; if it is not set, the master raises the default to an eighth of the machine's memory, up to 16GiB"`
	HeapBudget      conf.Size    `toml:"-"` // the heap size that the limits on clients are chosen for; 0: the smallest
	EncryptionSettings
	LogSettings
}

// Chunkserver configures `dfs chunkserver`.
type Chunkserver struct {
	Dirs          []string      `toml:"dirs" usage:"data directories, one per disk"`
	Listen        string        `toml:"listen" address:"own" usage:"host:port to listen on; it must be a loopback address unless tls_dir is set"`
	Advertise     string        `toml:"advertise" empty:"allowed" usage:"host or host:port at which clients and other servers reach this chunkserver; if empty, the listen address is used, or, if that is 0.0.0.0 or [::], the local address of the route to the master"`
	TLSDir        string        `toml:"tls_dir" empty:"allowed" usage:"directory with the certificate that 'dfs join' obtained for this server; if empty, connections are not encrypted"`
	Insecure      string        `toml:"insecure" choice:"on or off" usage:"on or off: also accept unencrypted connections of local users, as a cluster without TLS does; it requires a loopback listen address"`
	Masters       []string      `toml:"masters" address:"others" usage:"host:port of every master"`
	Deployment    string        `toml:"deployment" empty:"allowed" usage:"deployment id that 'dfs relocate' assigned, which must be the same on all servers; empty if the cluster was never relocated"`
	Rack          string        `toml:"rack" empty:"allowed" usage:"name of this server's rack (failure domain); the replicas of a chunk are spread across racks"`
	Machine       string        `toml:"machine" empty:"allowed" usage:"name of the physical machine, if several virtual machines share it; by default, servers with one kernel or one advertised host are on one machine"`
	Class         string        `toml:"class" usage:"name of this server's class, such as ssd, by which storage policies select it; data without a policy belongs to the class default"`
	LocalReads    string        `toml:"local_reads" choice:"on or off" usage:"on or off: let clients on this machine read replicas directly from disk, if they run as root or as the chunkserver's user"`
	Reserve       conf.Size     `toml:"reserve" range:"0 to 1PiB" usage:"space to keep free on each disk; 0 means 5% of the disk, up to 1GiB; a disk keeps more if it needs that to rewrite its longest log"`
	ScrubInterval time.Duration `toml:"scrub_interval" range:"1s to 87600h" usage:"period within which scrubbing reads every replica and verifies its checksums"`
	ScrubRate     conf.Size     `toml:"scrub_rate" range:"1KiB to 1TiB" usage:"maximum throughput of scrubbing on each disk, in bytes per second"`
	PackAfter     time.Duration `toml:"pack_after" range:"0s to 87600h" usage:"idle time after which small replicas are moved into shared pack files; 0 disables packing; Btrfs gets no packs"`
	EncryptionSettings
	LogSettings
}

// DefaultMaster returns a master's default settings.
func DefaultMaster() *Master {
	return &Master{
		Dir: "dfs-master", Listen: "127.0.0.1:" + cli.DefaultMasterPort, Insecure: "off", Values: settings.Default(),
		CacheSize: 96 * dfs.MiB, MemoryLimit: 512 * dfs.MiB, EncryptionSettings: EncryptionSettings{RequireEncryption: "off"},
		LogSettings: LogSettings{LogLevel: "info", LogFormat: "auto"},
	}
}

// DefaultChunkserver returns a chunkserver's default settings.
func DefaultChunkserver() *Chunkserver {
	return &Chunkserver{
		Dirs: []string{"dfs-chunks"}, Listen: "127.0.0.1:7410", Masters: []string{"127.0.0.1:" + cli.DefaultMasterPort},
		Rack: "default-rack", Class: dfs.DefaultClass, Insecure: "off", LocalReads: "on",
		ScrubInterval: 7 * 24 * time.Hour, ScrubRate: 32 * dfs.MiB, PackAfter: chunkserver.DefaultPackAfter,
		EncryptionSettings: EncryptionSettings{RequireEncryption: "off"},
		LogSettings:        LogSettings{LogLevel: "info", LogFormat: "auto"},
	}
}

// DirFromInit reports whether the master's directory comes from a file that 'dfs init' generated,
// which means that the directory held a cluster. Files from earlier releases do not name the
// cluster's id.
func (l *Layered) DirFromInit() bool {
	return l.generatedFile != "" && l.Origin["dir"] == l.generatedFile
}

// ClusterSettings returns the cluster-wide settings that a master's configuration sets.
func (l *Layered) ClusterSettings() (given []conf.Given) {
	for _, k := range l.Settings() {
		if isOfCluster(k.Name) && l.Origin[k.Name] != "default" {
			given = append(given, conf.Given{Name: k.Name, Value: k.Text(), Origin: l.Origin[k.Name]})
		}
	}
	return given
}

// isOfCluster reports whether a master's key is a cluster-wide setting.
func isOfCluster(key string) bool {
	return slices.ContainsFunc(conf.Keys(&settings.Values{}), func(k conf.Key) bool { return k.Name == key })
}

// DaemonSettings returns the default configuration of each daemon.
func DaemonSettings() []*Layered {
	return []*Layered{
		NewLayered("master", DefaultMaster()), NewLayered("chunkserver", DefaultChunkserver()),
		NewLayered("gateway", DefaultGateway()),
	}
}

// These are the gateway's default ports, for a cluster without and with certificates.
const (
	GatewayPort      = "7440"
	GatewayHTTPSPort = "7443"
	S3Port           = "7441"
	S3HTTPSPort      = "7444"
)

// Gateway configures `dfs gateway`.
type Gateway struct {
	Masters         []string  `toml:"masters" address:"others" empty:"allowed" usage:"host:port of every master; if empty, the gateway uses the current cluster, which 'dfs login' sets"`
	Listen          string    `toml:"listen" empty:"allowed" usage:"host:port to listen on; if empty, port 7443 on all addresses for an encrypted cluster, and 127.0.0.1:7440 otherwise"`
	URL             string    `toml:"url" empty:"allowed" usage:"public URL of the gateway, such as https://example.org/dfs, which is required behind a proxy; if empty, it is derived from the listen address and the host name"`
	HTTPS           string    `toml:"https" choice:"on, off or auto" usage:"whether to serve HTTPS: on, off or auto; auto means on if the cluster is encrypted or cert is set; off requires a loopback address, and is meant for a proxy on this machine"`
	Cert            string    `toml:"cert" empty:"allowed" usage:"PEM file with the HTTPS certificate and its chain, which is reloaded when it changes; if empty, the gateway uses a self-signed certificate"`
	Key             string    `toml:"key" empty:"allowed" usage:"file with the private key of the HTTPS certificate"`
	S3Listen        string    `toml:"s3_listen" empty:"allowed" usage:"host:port of the S3 endpoint, such as :7444; if empty, the gateway does not serve S3"`
	S3Root          string    `toml:"s3_root" usage:"directory in the cluster whose subdirectories and symbolic links are the S3 buckets"`
	S3Domain        string    `toml:"s3_domain" empty:"allowed" usage:"host name of the S3 endpoint, so that clients can also address a bucket as BUCKET.NAME; if empty, the bucket must be in the path"`
	S3CORSOrigins   []string  `toml:"s3_cors_origins" empty:"allowed" usage:"origins whose web pages may use the S3 endpoint, such as https://app.example.org, or * for all; if empty, browsers let no other site do so"`
	S3PublicBuckets []string  `toml:"s3_public_buckets" empty:"allowed" usage:"buckets in which anybody may read and list, without a key, what the permissions of others allow; if empty, every request needs a signature"`
	TLSDir          string    `toml:"tls_dir" empty:"allowed" usage:"directory with the gateway's login and its self-signed certificate; if empty, the directory in which 'dfs login' stores this user's logins"`
	AccessLog       string    `toml:"access_log" empty:"allowed" usage:"access log file, or empty to disable it; the gateway logs each request with its time, address, user, key id, operation, path, status, bytes and duration"`
	UserMetrics     string    `toml:"user_metrics" choice:"on or off" usage:"on or off: add request and byte counts by user name and key id to /metrics, which has no authentication"`
	MemoryLimit     conf.Size `toml:"memory_limit" range:"0 to 1PiB" usage:"soft limit on the heap size, above which the Go garbage collector runs more often; 0 means no limit"`
	LogSettings
}

// DefaultGateway returns a gateway's default settings.
func DefaultGateway() *Gateway {
	return &Gateway{HTTPS: "auto", S3Root: "/s3", UserMetrics: "off", MemoryLimit: 256 * dfs.MiB, LogSettings: LogSettings{LogLevel: "info", LogFormat: "auto"}}
}

// MasterSettingsIn reads a master's configuration file.
func MasterSettingsIn(path string) (*Master, error) {
	settings := DefaultMaster()
	return settings, NewLayered("master", settings).LoadFile(path)
}

// ParseDeployment parses the deployment key of a server's configuration.
func ParseDeployment(text string) (dfs.Deployment, error) {
	d, ok := dfs.ParseDeployment(text)
	if !ok {
		return "", fmt.Errorf("deployment is %q: expected the id that 'dfs relocate' prints", text)
	}
	return d, nil
}

// AuthorityFile is the file in a master's tls_dir that holds the CA's certificate and key.
const AuthorityFile = "ca.pem"

// ChunkserverFile is the certificate in a chunkserver's tls_dir.
const ChunkserverFile = "certificate.pem"

const (
	// DefaultConfigDir holds the configuration files of the daemons.
	DefaultConfigDir = "/etc/dfs"
	// GeneratedMark begins each file that dfs has generated.
	GeneratedMark = "# Written by dfs."
)
