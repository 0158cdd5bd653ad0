# lockd as a static binary in an almost empty image. The builder stage needs a registry; a machine
# without one builds the binary on the host and puts it into the last stage alone.
# The tag names the line of Go in go.mod, because a dependency of Pebble refuses to build with a newer one.
FROM golang:1.27 AS build
# The image sets "local", with which an old copy of it would ignore the patched toolchain that go.mod names.
ENV GOTOOLCHAIN=auto
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
RUN CGO_ENABLED=0 go build -trimpath -ldflags="-s -w" -o /out/lockd ./cmd/lockd
RUN mkdir -p /out/data /out/root/usr/local/bin && mkdir -m 1777 /out/root/tmp && ln -s /lockd /out/root/usr/local/bin/

FROM scratch
COPY --from=build /out/root /
# Nodes verify the issuers of JWTs with these CAs.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /out/lockd /lockd
COPY --from=build --chown=65532:65532 /out/data /data
USER 65532:65532
VOLUME /data
EXPOSE 8080 7080
ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
# With LOCKD_CONTAINER, the default of --listen is 0.0.0.0:8080, which a published port can reach.
ENV LOCKD_DATA_DIR=/data LOCKD_CONTAINER=true
# Each check starts a process, which costs as much as seconds of an idle node. Docker before 25 cannot build a file
# with --start-interval, and waits a whole interval for the first check, which limits the interval.
HEALTHCHECK --interval=10s --timeout=2s --start-period=20s --retries=3 CMD ["/lockd", "health"]
ENTRYPOINT ["/lockd"]
CMD ["serve"]
