"""The Debian package: what is in it, and that it is installed, upgraded and removed as others are."""

import os
import subprocess
import tempfile
import unittest
from pathlib import Path

from program import VERSION, run, small_program
from pykit.programs import rookery

# Runs a script with the packages in a copy of this machine. What it changes is kept in memory, and gone at its end.
COPY = """
mount -t tmpfs tmpfs "$1"
cd "$1"
mkdir changes work machine changes/packages
cp "$3" changes/packages/first.deb
cp "$4" changes/packages/second.deb
mount -t overlay overlay -o lowerdir=/,upperdir=changes,workdir=work machine
mount --bind /dev machine/dev
exec chroot machine sh -exc "$2"
"""
LIFE = """
cd /packages
dpkg --no-triggers --install first.deb
id rookery
test "$(stat -c '%U:%G %a' /etc/rookery /etc/rookery/rookery.toml | xargs)" = 'root:rookery 750 root:rookery 640'
runuser -u rookery -- rookery --config /etc/rookery/rookery.toml check-config
systemd-analyze verify /lib/systemd/system/rookery.service
echo '# kept' >>/etc/rookery/rookery.toml
dpkg --no-triggers --install second.deb
grep -x '# kept' /etc/rookery/rookery.toml
dpkg --no-triggers --remove rookery
test ! -e /usr/bin/rookery
grep -x '# kept' /etc/rookery/rookery.toml
dpkg --no-triggers --purge rookery
test ! -e /etc/rookery
test -z "$(dpkg-statoverride --list '/etc/rookery*')"
"""
# Runs commands that name no configuration.
COMMANDS = """
dpkg --no-triggers --install /packages/first.deb
fails() { words=$1; shift; if "$@" 2>/packages/error; then exit 1; fi; grep "$words" /packages/error; }
mkdir --mode=777 /anywhere
cd /anywhere
fails 'nothing was ever stored' rookery backup create /packages/backup
rookery check-config | grep /etc/rookery/rookery.toml
rookery user add alice@localhost --password correct-horse
test "$(stat -c %U /var/lib/rookery/rookery.sqlite)" = rookery
runuser -u rookery -- rookery backup create - >/packages/backup
rookery backup verify /packages/backup | grep 'accounts: 1'
fails 'cannot read the configuration /etc/rookery' runuser -u nobody -- rookery token create ops --role admin
test -z "$(ls)"
chmod 600 /packages/backup
rm -r /var/lib/rookery/*
rookery backup restore /packages/backup
test -z "$(find /var/lib/rookery ! -user rookery)"
ROOKERY_DATA_DIR=/moved rookery backup restore /packages/backup 2>&1 | grep 'chown -R'
rookery export /packages/export
ROOKERY_DATA_DIR=/imported rookery import /packages/export/index.xml 2>&1 | grep 'chown -R'
ROOKERY_DATA_DIR=/rotated rookery store rotate-token-key --yes 2>&1 | grep 'chown -R'
copy_to() { sed "s|/var/lib/rookery|$1|" /etc/rookery/rookery.toml >/packages/new.toml; rookery store copy --to /packages/new.toml; }
copy_to /copied 2>&1 | grep 'chown -R'
install --directory --owner=rookery --group=rookery /prepared
copy_to /prepared
test -z "$(find /prepared /var/lib/rookery ! -user rookery)"

ROOKERY_DATA_DIR=other rookery user add carol@localhost --password correct-horse
mkdir rookery-data
test "$(rookery user list)" = alice@localhost
touch rookery-data/development-accounts.txt
rookery user add bob@localhost --password correct-horse 2>&1 | grep 'development server'
test "$(rookery user list)" = bob@localhost
"""
# Checks, as root, files that the service may or may not read.
READERS = """
dpkg --no-triggers --install /packages/first.deb
cd /etc/rookery
refuses() { if rookery check-config 2>/packages/error; then exit 1; fi; grep "$1.*Permission denied" /packages/error; }
chgrp root rookery.toml
refuses rookery.toml
chgrp rookery rookery.toml
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost -keyout key.pem -out chain.pem
export ROOKERY_TLS_CERTIFICATE=$PWD/chain.pem ROOKERY_TLS_KEY=$PWD/key.pem
cd /
groupadd keys
chgrp keys $ROOKERY_TLS_KEY
chmod 640 $ROOKERY_TLS_KEY
refuses key.pem
usermod --append --groups keys rookery
rookery check-config
ROOKERY_TLS_KEY=/missing rookery serve 2>&1 | grep 'does not use /etc/rookery/rookery.toml'
"""
# Upgrades from a package that installed the configuration world-readable, and had no overrides.
PERMISSIONS = """
cd /packages
config=/etc/rookery/rookery.toml
dpkg-deb --raw-extract second.deb old
chmod 644 old$config
printf '#!/bin/sh\\nsystemd-sysusers rookery.conf\\n' >old/DEBIAN/postinst
dpkg-deb -Znone --build old old.deb
install() { dpkg --no-triggers --force-unsafe-io --install "$1"; }
start_over() { dpkg --no-triggers --purge rookery; install old.deb; }
upgrade_leaves() { install second.deb; test "$(stat -c '%U:%G %a' $config)" = "$1"; }

install old.deb
echo '# secret' >>$config
upgrade_leaves 'root:rookery 640'
chown root:root $config
chmod 644 $config
upgrade_leaves 'root:root 644'

start_over
chown rookery $config
chmod 600 $config
upgrade_leaves 'rookery:root 600'

start_over
dpkg-statoverride --add root root 644 $config
upgrade_leaves 'root:root 644'
"""


class Debian(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        folder = tempfile.TemporaryDirectory(prefix="rookery-debian-")
        cls.addClassCleanup(folder.cleanup)
        cls.folder = Path(folder.name)
        # To compress it would take longest of all.
        environment = os.environ | {"DPKG_DEB_COMPRESSOR_TYPE": "none"}
        programs = [rookery(), small_program(cls.folder, f"{VERSION}.1")]
        cls.packages = [run("deploy/debian/package", it, cls.folder, env=environment).strip() for it in programs]

    def field(self, name):
        return run("dpkg-deb", "--field", self.packages[0], name).strip()

    def test_it_says_what_it_is(self):
        self.assertEqual(self.field("Version"), VERSION)
        self.assertRegex(self.field("Depends"), r"libc6 \(>= 2\.\d+\)")
        for line in self.field("Description").splitlines():
            self.assertLessEqual(len(line), 80)

    def test_what_it_installs_belongs_to_root(self):
        files = [line.split() for line in run("dpkg-deb", "--contents", self.packages[0]).splitlines()]
        self.assertEqual({owner for _, owner, *_ in files}, {"root/root"})
        self.assertEqual({mode for mode, *_ in files}, {"drwxr-xr-x", "-rwxr-xr-x", "-rw-r--r--", "-rw-r-----"})
        self.assertEqual([it[5] for it in files if it[0] == "-rw-r-----"], ["./etc/rookery/rookery.toml"])
        self.assertEqual([it[5] for it in files if it[0] == "-rwxr-xr-x"], ["./usr/bin/rookery"])

    def test_each_command_has_a_man_page(self):
        contents = run("dpkg-deb", "--contents", self.packages[0])
        for page in ["rookery", "rookery-serve", "rookery-user-add"]:
            self.assertIn(f"./usr/share/man/man1/{page}.1.gz", contents)
        page = 'dpkg-deb --fsys-tarfile "$0" | tar -xO ./usr/share/man/man1/rookery-serve.1.gz | zcat'
        self.assertRegex(run("sh", "-c", page, self.packages[0]), r'\.TH rookery-serve 1 [\d-]{10} "Rookery \d')

    def test_settings_outlive_upgrades_and_its_removal(self):
        self.run_in_copy(LIFE)

    def test_commands_reach_the_installed_server_unless_another_is_meant(self):
        self.run_in_copy(COMMANDS)

    def test_root_checks_the_configuration_as_the_service(self):
        self.run_in_copy(READERS)

    def test_an_upgrade_hides_the_settings_unless_the_administrator_chose_otherwise(self):
        self.run_in_copy(PERMISSIONS)

    def run_in_copy(self, script):
        place = tempfile.mkdtemp(dir=self.folder)
        done = subprocess.run(["unshare", "--mount", "sh", "-ec", COPY, "sh", place, script, *self.packages], stdin=subprocess.DEVNULL,
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
        self.assertEqual(done.returncode, 0, done.stdout)
