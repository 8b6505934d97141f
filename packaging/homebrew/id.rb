# `packaging/build source` replaces the @placeholders@.
class Id < Formula
  desc "Peer discovery on iroh: nodes find each other without configuration"
  homepage "@homepage@"
  url "@url@"
  version "@version@"
  sha256 "@sha256@"
  license any_of: ["MIT", "Apache-2.0"]

  depends_on "rust" => :build

  def install
    system "cargo", "install", "--profile", "dist", *std_cargo_args
    %w[id-node id-cli].each do |name|
      generate_completions_from_executable(bin/name, "completions")
      man1.mkpath
      system bin/name, "man", man1
    end
    prefix.install "LICENSE-APACHE", "LICENSE-MIT"
  end

  # id-cli searches this data directory, below the prefix that it is installed in.
  service do
    run [opt_bin/"id-node", "--data-dir", var/"id-node"]
    keep_alive true
    # Otherwise macOS delays the timers, and the node takes that for an overload.
    process_type :interactive
    error_log_path var/"log/id-node.log"
  end

  test do
    assert_match "#{version}+@commit@", shell_output("#{bin}/id-node --version")
  end
end
