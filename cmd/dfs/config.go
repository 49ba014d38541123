package main

import (
	"fmt"
	"os"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"dfs/internal/conf"
	"dfs/internal/rpc"
)

// Each daemon has one configuration struct. Its fields are the keys of the TOML file, with "-" for
// "_" the flags, and in capitals behind DFS_<SECTION>_ the environment variables. Later layers win:
// defaults, file, environment, flags. What a key may be stands beside it, and holds whoever gives
// the value.

// layeredConfig is a configuration struct with the origin of every value.
type layeredConfig struct {
	section string            // master, chunkserver or gateway
	config  any               // pointer to the struct
	origin  map[string]string // by key: "default", a file, a variable or a flag
	sizes   map[string]string // by key: a size as it was given, for which there are several spellings
	generatedFile string            // the file, if writeConfig has made it
}

func newLayeredConfig(section string, config any) *layeredConfig {
	l := &layeredConfig{section: section, config: config, origin: map[string]string{}, sizes: map[string]string{}}
	for _, s := range l.settings() {
		l.origin[s.Name] = "default"
	}
	return l
}

// settings are the keys in the order of the struct.
func (l *layeredConfig) settings() []conf.Key { return conf.Keys(l.config) }

// set gives a setting a value from text.
func (l *layeredConfig) set(k conf.Key, text, origin string) error {
	if err := k.Set(text); err != nil {
		return err
	}
	l.origin[k.Name] = origin
	if _, ok := k.Value.Interface().(conf.Size); ok {
		number, unit := conf.CutSize(text)
		l.sizes[k.Name] = number + unit
	}
	return nil
}

// variable is the environment variable of a key.
func (l *layeredConfig) variable(key string) string {
	return "DFS_" + strings.ToUpper(l.section) + "_" + strings.ToUpper(key)
}

// loadEnv reads DFS_<SECTION>_<KEY>. An empty variable is a value like any other: who set it
// expected something in it.
func (l *layeredConfig) loadEnv(lookup func(string) (string, bool)) error {
	for _, s := range l.settings() {
		name := l.variable(s.Name)
		text, ok := lookup(name)
		if !ok {
			continue
		}
		if err := l.set(s, text, name); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}

// addFlags declares a flag for every key, and --config.
func (l *layeredConfig) addFlags(flags *pflag.FlagSet) {
	flags.String("config", "", "TOML file to read ("+l.variable("config")+")")
	for _, s := range l.settings() {
		flags.String(s.Flag(), "", fmt.Sprintf("%s [%s] (%s)", s.Usage(), s.Text(), l.variable(s.Name)))
	}
}

// load applies file, environment and flags, in this order.
func (l *layeredConfig) load(flags *pflag.FlagSet, lookup func(string) (string, bool)) error {
	path, given, from := "", false, l.variable("config")
	if f := flags.Lookup("config"); f.Changed {
		path, given, from = f.Value.String(), true, "--config"
	} else {
		path, given = lookup(from)
	}
	switch {
	case given && path == "":
		return usageIfFlag(from, fmt.Errorf("%s is empty: want a TOML file", from))
	case given:
		if err := l.loadFile(path); err != nil {
			return err
		}
	}
	if err := l.loadEnv(lookup); err != nil {
		return err
	}
	for _, s := range l.settings() {
		f := flags.Lookup(s.Flag())
		if f == nil || !f.Changed {
			continue
		}
		if err := l.set(s, f.Value.String(), "--"+f.Name); err != nil {
			return &usageError{text: fmt.Sprintf("--%s: %v", f.Name, err)}
		}
	}
	return l.check()
}

// usageIfFlag makes an error about what an option says one of usage.
func usageIfFlag(origin string, err error) error {
	if strings.HasPrefix(origin, "-") {
		return &usageError{text: err.Error()}
	}
	return err
}

// check returns an error for the first value that is not allowed. It names the key, who gave the
// value, and what is allowed.
func (l *layeredConfig) check() error {
	encrypted := false
	for _, s := range l.settings() {
		encrypted = encrypted || s.Name == "tls_dir" && s.Value.String() != ""
	}
	for _, s := range l.settings() {
		want, err := checkKey(s, listenRule(s.Name, encrypted))
		switch {
		case err != nil:
			return err
		case want == "":
			continue
		}
		shown := s.Text()
		if s.Value.Kind() == reflect.String {
			shown = strconv.Quote(shown)
		}
		if s.Value.Kind() == reflect.Slice {
			shown = tomlText(s)
		}
		return usageIfFlag(l.origin[s.Name], fmt.Errorf("%s is %s (from %s): want %s", s.Name, shown, l.origin[s.Name], want))
	}
	return nil
}

// checkKey returns "", or what is wanted instead of the value.
func checkKey(k conf.Key, mayListen func(addr string) error) (want string, err error) {
	if want, err = k.Check(); want != "" || err != nil {
		return want, err
	}
	wrong := false
	address := k.Tag.Get("address")
	switch v := k.Value.Interface().(type) {
	case string:
		wrong = v == "" && k.Tag.Get("empty") == "" || v != "" && address == "own" && mayListen(v) != nil
	case []string:
		if len(v) == 0 && k.Tag.Get("empty") != "" {
			break
		}
		if wrong = len(v) == 0 || slices.Contains(v, ""); address == "others" {
			_, err := parseMasters(strings.Join(v, ","))
			wrong = err != nil
		}
	}
	if wrong {
		return k.Usage(), nil
	}
	return checkTilde(k), nil
}

// checkTilde returns what is wanted instead of a path that only a shell would expand. A directory
// may have such a name, if it is there.
func checkTilde(k conf.Key) string {
	for path := range strings.SplitSeq(k.Text(), ",") {
		if _, err := os.Stat(path); err != nil && (path == "~" || strings.HasPrefix(path, "~/")) {
			return "a path that begins with /: only shells know what ~ is"
		}
	}
	return ""
}

// listenRule returns the check of the address that a key tells a daemon to listen on. Only
// http_listen, and listen when connections are encrypted, may face the network.
func listenRule(key string, encrypted bool) func(addr string) error {
	if key == "http_listen" || key == "listen" && encrypted {
		return rpc.CheckListenAddrForTLS
	}
	return rpc.CheckListenAddr
}
