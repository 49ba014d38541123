"""Follows a page of the manual.

A console block has commands behind the prompts "HOST# " and "HOST$ ", and what they must print. Any
other block is added to the file that its first line names, as in "# /etc/dfs/gateway.toml on HOST".
"""

import re

from hosts import ROOT, USER

# The pages' placeholders, and how to find the real value in the output of an earlier command.
PLACEHOLDERS = {
    "dfs1-client-aga2vjsw...": r"(dfs1-client-\S+)",
    "CLUSTER-ID": r"^cluster\W+([\w-]+)",
    "KEY": r"^Key +(\S+)",
    "SECRET": r"^Secret +(\S+)",
}


class Page:
    def __init__(self, name, cluster):
        self.cluster, self.values = cluster, {}
        self.remaining = {}  # the blocks under each heading that has not been followed yet
        for section in (ROOT / name).read_text().split("\n## "):
            self.remaining[section.partition("\n")[0]] = re.findall(r"^```(\w*)\n(.*?)^```", section, re.M | re.S)
        self.headings = set(self.remaining)

    def follow(self, until=None):
        """Continues up to the section with that heading, or to the end."""
        headings = list(self.remaining)
        self.follow_sections(*headings[: headings.index(until)] if until else headings)

    def follow_sections(self, *headings):
        """Follows those of the sections that have not been followed yet."""
        for heading in headings:
            assert heading in self.headings, f"the page has no section {heading}"
            for language, text in self.remaining.pop(heading, []):
                if language == "console":
                    self._type(text)
                else:
                    self._configure(text)

    def _type(self, block):
        before, *parts = re.split(r"^(\w+)([#$]) (.*)\n", block, flags=re.M)
        assert not before, f"a command lacks its prompt: {before}"
        for i in range(0, len(parts), 4):
            name, prompt, command, expected = parts[i : i + 4]
            for host in self._hosts(name):
                out = host.run(self._fill(command), "root" if prompt == "#" else USER)
                assert expected in ("", out), f"{command} printed:\n{out}"
                for placeholder, pattern in PLACEHOLDERS.items():
                    if found := re.search(pattern, out, re.M):
                        self.values[placeholder] = found[1]

    def _configure(self, block):
        path, name = re.match(r"(?:#|<!--) (\S+) on (\w+)", block).groups()
        for host in self._hosts(name):
            host.add(path, self._fill(block), USER if path.startswith("~") else "root")

    def _hosts(self, name):
        roles = {"worker": self.cluster.nodes, "driver": [self.cluster.driver]}
        return roles.get(name) or [self.cluster.hosts[name]]

    def _fill(self, text):
        return re.sub("|".join(map(re.escape, PLACEHOLDERS)), lambda found: self.values[found[0]], text)
