import { expect, it, onTestFinished, vi } from 'vitest';
import { nameLookup } from './name-lookup.ts';
import { createOtlpExporter } from './otlp-exporter.ts';

it("the OTLP exporter resolves the collector's host name through nameLookup, and fails if the lookup fails", async () => {
  const addresses = vi.spyOn(nameLookup, 'addresses').mockRejectedValue(new Error('no such host'));
  const exporter = createOtlpExporter('localhost:1', 20_000);
  onTestFinished(() => {
    addresses.mockRestore();
    exporter.close();
  });
  await expect(exporter.export(Buffer.of())).rejects.toThrow('no such host');
});
