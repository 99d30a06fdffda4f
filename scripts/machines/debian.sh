# Turns a minimal Debian into the guests' system. It runs in a chroot, and must be safe to repeat.
set -eu
export DEBIAN_FRONTEND=noninteractive
printf '#!/bin/sh\nexit 101\n' > /usr/sbin/policy-rc.d
chmod +x /usr/sbin/policy-rc.d
echo force-unsafe-io > /etc/dpkg/dpkg.cfg.d/unsafe-io

# The cloud kernel has NVMe and ext4 built in, so it boots without an initramfs. There is neither a
# compiler nor pip, because a directory of wheels must work without them.
apt-get update -qq
INITRD=No apt-get install -qq -y --no-install-recommends linux-image-cloud-amd64 tiny-initramfs \
    systemd-sysv udev dbus openssh-server sudo iproute2 python3
apt-get clean
rm -rf /var/lib/apt/lists/*

id admin >/dev/null 2>&1 || useradd --create-home --shell /bin/bash --password '*' admin
echo 'admin ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/admin

# The last digit of a guest's MAC address determines its IP address.
for number in 1 2 3 4; do
    cat > /etc/systemd/network/$number.network <<END
[Match]
MACAddress=52:54:00:00:00:0$number
[Network]
Address=198.51.100.$number/24
LinkLocalAddressing=no
END
done
echo guest > /etc/hostname
printf '127.0.0.1 localhost\n127.0.1.1 guest\n' > /etc/hosts
systemctl enable systemd-networkd
systemctl mask apt-daily.timer apt-daily-upgrade.timer e2scrub_reap.service getty.target
