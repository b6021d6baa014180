# docs/getting-started/docker-nas.md says how to build and run it. The build's folder holds the Debian package as zoneward.deb.
ARG BASE=debian:12-slim
FROM $BASE
COPY zoneward.deb /tmp/
# The package needs systemd-sysusers. Naming the small one keeps systemd out.
# The user gets a fixed number, so that a volume fits each later image.
RUN useradd --system --uid 744 --user-group --home-dir /srv/zones --shell /usr/sbin/nologin zoneward-target \
 && apt-get update \
 && apt-get install -y --no-install-recommends systemd-standalone-sysusers /tmp/zoneward.deb \
 && rm -rf /tmp/zoneward.deb /var/lib/apt/lists/*
ENV ZONEWARD_HOME=/var/lib/zoneward ZONEWARD_TARGET_DATA=/srv/zones
EXPOSE 7441/udp 7443/tcp
ENTRYPOINT ["zoneward"]
CMD ["up"]
