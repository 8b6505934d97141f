/** Returns the file name of the addon for this operating system and processor. */
export function addonName(): string {
  return `id-discovery.${process.platform}-${process.arch}.node`;
}

/** Returns the name of the package with this platform's addon. Its scope is chosen at the release. */
export function addonPackage(): string | undefined {
  const abis: Record<string, string> = { linux: "-gnu", win32: "-msvc" };
  const suffix = `/id-discovery-${process.platform}-${process.arch}${abis[process.platform] ?? ""}`;
  const manifest: { optionalDependencies?: object } = require("../package.json");
  return Object.keys(manifest.optionalDependencies ?? {}).find((name) => name.endsWith(suffix));
}
